//! Lets blocking work take turns with the tasks of a simulation, so that only one of them runs at a
//! time. Like tokio's paused clock, that makes a run repeatable.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll, Waker};
use std::thread::JoinHandle;
use tokio::runtime::Handle;

thread_local! {
    static HAS_TURN: Cell<bool> = const { Cell::new(false) };
    static CALLER: RefCell<Option<Caller>> = const { RefCell::new(None) };
}

/// The task that waits for this thread.
struct Caller {
    waker: Waker,
    /// Gives the turn back.
    pause: Sender<()>,
    resumed: Receiver<Waker>,
}

/// A thread that runs only while its task polls it.
struct Worker<T> {
    resume: Option<Sender<Waker>>,
    thread: Option<JoinHandle<T>>,
}

impl<T> Drop for Worker<T> {
    fn drop(&mut self) {
        self.resume = None;
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Makes this the thread of a simulation.
pub fn begin() {
    HAS_TURN.set(true);
}

/// Whether this thread is that of a simulation, or takes turns with it.
pub fn has_turn() -> bool {
    HAS_TURN.get()
}

pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let ((resume, resumed), (pause, paused)) = (channel(), channel());
    let runtime = Handle::current();
    let thread = std::thread::spawn(move || {
        let (_inside, waker) = (runtime.enter(), resumed.recv().expect("it is polled at once"));
        HAS_TURN.set(true);
        CALLER.set(Some(Caller { waker, pause, resumed }));
        work()
    });
    let mut worker = Worker { resume: Some(resume), thread: Some(thread) };
    poll_fn(move |context| {
        worker.resume.iter().for_each(|resume| drop(resume.send(context.waker().clone())));
        // The channel closes when the thread ends.
        match paused.recv().err().and_then(|_| worker.thread.take()) {
            None => Poll::Pending,
            Some(thread) => Poll::Ready(thread.join().unwrap_or_else(|panic| resume_unwind(panic))),
        }
    })
    .await
}

pub(crate) fn wait<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    CALLER.with_borrow_mut(|caller| {
        let caller = caller.as_mut().expect("only blocking work waits");
        loop {
            if let Poll::Ready(done) = future.as_mut().poll(&mut Context::from_waker(&caller.waker))
            {
                return done;
            }
            let resumed = caller.pause.send(()).ok().and_then(|()| caller.resumed.recv().ok());
            // Without its task, the work ends here.
            caller.waker = resumed.unwrap_or_else(|| resume_unwind(Box::new(())));
        }
    })
}
