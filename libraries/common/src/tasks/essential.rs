//! Reports the panic of a task that the broker cannot do without, so that the process can exit.

use std::env;
use std::future::poll_fn;
use std::panic::{self, AssertUnwindSafe};
use std::path::PathBuf;
use std::sync::{LazyLock, OnceLock};

type Report = Box<dyn Fn(&'static str) + Send + Sync>;

static REPORT: OnceLock<Report> = OnceLock::new();

/// Sets the function that gets the name of each essential task that panics. Only the first call has an effect.
pub fn on_essential_panic(report: impl Fn(&'static str) + Send + Sync + 'static) {
    _ = REPORT.set(Box::new(report));
}

/// Wraps a task so that its panic is reported. Never use it for the work of a single connection or request: a client
/// could then end the process.
pub fn essential<F: Future>(name: &'static str, task: F) -> impl Future<Output = F::Output> {
    let mut task = Box::pin(task);
    poll_fn(move |context| run_essential(name, || task.as_mut().poll(context)))
}

pub fn run_essential<T>(name: &'static str, work: impl FnOnce() -> T) -> T {
    let outcome = panic::catch_unwind(AssertUnwindSafe(|| {
        panic_in_test(name);
        work()
    }));
    outcome.unwrap_or_else(|payload| {
        if let Some(report) = REPORT.get() {
            report(name);
        }
        panic::resume_unwind(payload)
    })
}

/// Lets end-to-end tests inject a panic. In a development build, it panics if the folder that `LOCKGATE_TEST_PANICS`
/// names contains a file with this name.
pub fn panic_in_test(name: &str) {
    static FOLDER: LazyLock<Option<PathBuf>> = LazyLock::new(|| env::var_os("LOCKGATE_TEST_PANICS").map(PathBuf::from));
    if cfg!(debug_assertions) && FOLDER.as_ref().is_some_and(|folder| folder.join(name).exists()) {
        panic!("a test asked for it");
    }
}
