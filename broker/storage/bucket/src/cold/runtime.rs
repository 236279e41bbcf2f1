//! The threads of cold reads. Hundreds of loads wake up together, and would stand in front of producers in the queue of a
//! shared runtime.

use std::sync::OnceLock;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

const THREAD_NAME: &str = "cold-read";

/// The runtime of cold reads. It starts its threads with the first task, so a broker whose consumers keep up has none.
/// It holds `None` if the tasks run on the caller's runtime.
#[derive(Default)]
pub(super) struct ColdRuntime(OnceLock<Option<Runtime>>);

impl ColdRuntime {
    /// Runs tasks on the runtime of the caller, and so with its clock.
    pub(super) fn shared() -> Self {
        Self(OnceLock::from(None))
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        match self.0.get_or_init(start) {
            Some(runtime) => runtime.spawn(task),
            None => Handle::current().spawn(task),
        }
    }
}

fn start() -> Option<Runtime> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let runtime = Builder::new_multi_thread()
        .worker_threads(processors.div_ceil(2))
        .thread_name(THREAD_NAME)
        .enable_all()
        .build();
    runtime.inspect_err(|error| tracing::warn!(%error, "threads for cold reads not started, sharing the others")).ok()
}

impl Drop for ColdRuntime {
    fn drop(&mut self) {
        // The last owner may be a task, which must not wait for threads.
        if let Some(runtime) = self.0.take().flatten() {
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
        assert!(runtime.0.get().is_none());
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
