//! The bundled server as a process: defragmentation while it runs, SIGKILL at any time, full and
//! read-only disks, damaged files, many clients, slow clients, and upstream's tools.

mod crowds;
mod defragment;
mod disks;
mod kills;
mod tools;
mod upkeep;
mod versions;
