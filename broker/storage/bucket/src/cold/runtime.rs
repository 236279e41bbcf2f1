//! The threads of cold reads. Hundreds of loads wake up together, and would stand in front of producers in the queue of
//! a shared runtime.

use std::sync::OnceLock;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

const THREAD_NAME: &str = "cold-read";

/// The runtime of cold reads. It starts its threads with the first task, so a broker whose consumers keep up has none.
#[derive(Default)]
pub(super) struct ColdRuntime {
    threads: OnceLock<Threads>,
}

enum Threads {
    Dedicated(Runtime),
    /// Tasks run on the caller's runtime.
    Shared,
}

impl ColdRuntime {
    /// Runs tasks on the runtime of the caller, and so with its clock.
    pub(super) fn shared() -> Self {
        Self { threads: OnceLock::from(Threads::Shared) }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        match self.threads.get_or_init(start) {
            Threads::Dedicated(runtime) => runtime.spawn(task),
            Threads::Shared => Handle::current().spawn(task),
        }
    }
}

/// Starts one thread for every two processors.
fn start() -> Threads {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let runtime = Builder::new_multi_thread()
        .worker_threads(processors.div_ceil(2))
        .thread_name(THREAD_NAME)
        .enable_all()
        .build();

    match runtime {
        Ok(runtime) => Threads::Dedicated(runtime),
        Err(error) => {
            tracing::warn!(%error, "threads for cold reads not started, sharing the others");
            Threads::Shared
        }
    }
}

impl Drop for ColdRuntime {
    fn drop(&mut self) {
        // This may be dropped inside an async task, which must not block until the threads have ended.
        if let Some(Threads::Dedicated(runtime)) = self.threads.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::thread;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn busy_load_does_not_hold_up_the_callers_runtime() {
        let runtime = Arc::new(ColdRuntime::default());
        assert!(runtime.threads.get().is_none());
        let (started, has_started) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let owner = runtime.clone();
        let (finished, has_finished) = oneshot::channel();
        runtime.spawn(async move {
            _ = started.send(thread::current().name().map(str::to_owned));
            released.recv().expect("sent");
            drop(owner);
            _ = finished.send(());
        });
        assert_eq!(has_started.await.expect("sent").as_deref(), Some(THREAD_NAME));
        drop(runtime);
        release.send(()).expect("received");
        has_finished.await.expect("a task may drop its own runtime");
    }
}
