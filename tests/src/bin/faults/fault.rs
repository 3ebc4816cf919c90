//! The faults. Each one lasts for a random time, and until the majority has gone on writing.

use crate::machines::{Machines, address, shell, try_shell};
use clap::ValueEnum;
use holdfast_tests::objects::Random;
use holdfast_tests::workload::Workload;
use std::time::Duration;

/// Prints the path of libfaketime.
pub(crate) const FIND_FAKETIME: &str = "ls /usr/lib/*/faketime/libfaketimeMT.so.1";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Fault {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Pause,
    /// A minority is cut off from the others, or from one of them; clients still reach it.
    Partition,
    /// A fifth of the packets between a minority and the others is lost.
    PacketLoss,
    /// Bytes to and from a minority's peer ports are held back.
    Delay,
    /// A minority's disks fill up.
    FullDisk,
    /// Wall clocks jump by up to a day, either way.
    ClockJump,
    /// File systems lose all that was not synced; every second time on all machines at once.
    PowerLoss,
}

impl Fault {
    /// A command that fails if this machine can't play the fault.
    pub(crate) fn requirement(self) -> &'static str {
        match self {
            Fault::Partition | Fault::PacketLoss => {
                "nft --check 'table ip t { chain c { numgen random mod 2 0 drop; }; }'"
            }
            Fault::ClockJump => FIND_FAKETIME,
            Fault::PowerLoss => {
                "test -b \"$(losetup --find)\" && grep -q ext4 /proc/filesystems && xfs_io -V"
            }
            _ => "true",
        }
    }

    pub(crate) async fn strike(
        self,
        machines: &mut Machines,
        victims: &[usize],
        round: usize,
        load: &Workload,
        random: &mut Random,
    ) {
        let all: Vec<usize> = (0..machines.count()).collect();
        let is_total = matches!(self, Fault::PowerLoss | Fault::Kill) && round % 2 == 1;
        let victims = if is_total { &all } else { victims };
        let mut others: Vec<String> =
            all.iter().filter(|at| !victims.contains(at)).map(|at| address(*at)).collect();
        if round % 4 == 3 {
            others.truncate(1);
        }
        for &at in victims {
            self.begin(machines, at, &others.join(","), random);
        }
        if !is_total {
            // Connections are given up after 5 s; every fourth fault lasts longer.
            let millis = 500 + random.below(2_500) + if round % 4 == 1 { 5_000 } else { 0 };
            tokio::time::sleep(Duration::from_millis(millis)).await;
            load.advance(10).await;
        }
        for &at in victims {
            self.end(machines, at).await;
        }
    }

    fn begin(self, machines: &mut Machines, at: usize, others: &str, random: &mut Random) {
        match self {
            Fault::Kill => machines.kill(at),
            Fault::Pause => machines.signal(at, "STOP"),
            Fault::Partition | Fault::PacketLoss => {
                let share = if self == Fault::Partition { "" } else { "numgen random mod 5 0" };
                let chain = |hook, side| {
                    format!(
                        "chain {hook} {{ type filter hook {hook} priority 0; ip {side} {{ {others} }} {share} drop; }};"
                    )
                };
                shell(&format!(
                    "ip netns exec m{at} nft 'table ip faults {{ {} {} }}'",
                    chain("input", "saddr"),
                    chain("output", "daddr")
                ));
            }
            Fault::Delay => machines.delays[at].set_delay_ms(20 + random.below(1_500)),
            Fault::FullDisk => {
                try_shell(&format!("cat /dev/zero > /run/m{at}/filler"))
                    .expect_err("the disk is finite");
            }
            Fault::ClockJump => drop(shell(&format!(
                "echo {:+} > /run/clock; mv /run/clock /run/clock{at}",
                random.below(172_800).cast_signed() - 86_400
            ))),
            Fault::PowerLoss => {
                // In this order: ext4 can report success for a sync that its shutdown cuts short.
                machines.kill(at);
                shell(&format!("xfs_io -x -c shutdown /run/m{at}"));
            }
        }
    }

    async fn end(self, machines: &mut Machines, at: usize) {
        match self {
            Fault::Kill => machines.boot(at),
            Fault::Pause => machines.signal(at, "CONT"),
            Fault::Partition | Fault::PacketLoss => {
                drop(shell(&format!("ip netns exec m{at} nft delete table ip faults")));
            }
            Fault::Delay => machines.delays[at].set_delay_ms(0),
            Fault::FullDisk => {
                machines.write_until_stopped(at).await;
                shell(&format!("rm /run/m{at}/filler"));
                machines.boot(at);
            }
            Fault::ClockJump => {}
            Fault::PowerLoss => {
                shell(&format!("umount /run/m{at} && mount -o loop /run/disk{at} /run/m{at}"));
                machines.boot(at);
            }
        }
    }
}
