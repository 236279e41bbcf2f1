//! Routine operations under load, each while something else is wrong.
//!
//! An operation either ends, or stops with a message that names the fault. In both cases the fault is then mended, and every
//! acknowledged record has to be at its offset. [`random`] has an operator who does not keep to the manual.

mod faults;
mod fixture;
mod installation;
mod load;
mod operations;
mod random;

use std::time::Duration;

use anyhow::Result;
use lockgate_harness::step;

use self::faults::Fault;
use self::fixture::{Drill, Setup, Stopped};
use self::operations::Operation;

/// Time limit of each wait.
const TIMEOUT: Duration = Duration::from_secs(180);

fn run(operation: Operation, fault: Fault) -> Result<()> {
    let mut drill = Drill::start(Setup::of_pair(operation, fault)?)?;
    let result = play(&mut drill, operation, fault);
    if result.is_err() {
        drill.print_logs();
    }
    result
}

fn play(drill: &mut Drill, operation: Operation, fault: Fault) -> Result<()> {
    step("cause the fault");
    fault.cause(drill)?;

    step("run the operation");
    let mut outcome = operation.run(drill);
    if let Err(error) = &outcome {
        eprintln!("{error:#}");
        if error.is::<Stopped>() {
            outcome = Ok(());
        }
    }

    // This is also done after a failure, to report whether it has cost records.
    step("mend the fault, and check the records");
    fault.mend(drill)?;
    drill.check_records()?;
    outcome
}

/// Makes a module for an operation, with a test for each fault. A fault with `#[ignore]` is left to `make test-drill`.
macro_rules! pairs {
    ($module:ident: $operation:ident; $($(#[$attribute:meta])? $name:ident: $fault:ident,)+) => {
        mod $module {
            $(
                #[test]
                $(#[$attribute])?
                fn $name() -> anyhow::Result<()> {
                    super::run(super::Operation::$operation, super::Fault::$fault)
                }
            )+
        }
    };
}

pairs! {
    rolling_restart: RollingRestart;
    #[ignore = "make test-drill"] bucket_refuses: BucketRefuses,
    #[ignore = "make test-drill"] bucket_is_slow: BucketIsSlow,
    #[ignore = "make test-drill"] broker_is_down: BrokerIsDown,
    #[ignore = "make test-drill"] folder_is_unwritable: FolderIsUnwritable,
    #[ignore = "make test-drill"] log_is_unwritable: LogIsUnwritable,
    #[ignore = "make test-drill"] clock_is_wrong: ClockIsWrong,
}

pairs! {
    upgrade: Upgrade;
    #[ignore = "make test-drill"] bucket_refuses: BucketRefuses,
    #[ignore = "make test-drill"] bucket_is_slow: BucketIsSlow,
    #[ignore = "make test-drill"] broker_is_down: BrokerIsDown,
    #[ignore = "make test-drill"] folder_is_unwritable: FolderIsUnwritable,
    #[ignore = "make test-drill"] log_is_unwritable: LogIsUnwritable,
    #[ignore = "make test-drill"] clock_is_wrong: ClockIsWrong,
}

pairs! {
    changed_settings: ChangedSettings;
    #[ignore = "make test-drill"] bucket_refuses: BucketRefuses,
    #[ignore = "make test-drill"] bucket_is_slow: BucketIsSlow,
    #[ignore = "make test-drill"] broker_is_down: BrokerIsDown,
    #[ignore = "make test-drill"] folder_is_unwritable: FolderIsUnwritable,
    #[ignore = "make test-drill"] log_is_unwritable: LogIsUnwritable,
    #[ignore = "make test-drill"] clock_is_wrong: ClockIsWrong,
}

pairs! {
    new_ca: NewCa;
    #[ignore = "make test-drill"] bucket_refuses: BucketRefuses,
    #[ignore = "make test-drill"] bucket_is_slow: BucketIsSlow,
    #[ignore = "make test-drill"] broker_is_down: BrokerIsDown,
    #[ignore = "make test-drill"] folder_is_unwritable: FolderIsUnwritable,
    #[ignore = "make test-drill"] log_is_unwritable: LogIsUnwritable,
    clock_is_wrong: ClockIsWrong,
}

pairs! {
    new_keys: NewKeys;
    #[ignore = "make test-drill"] bucket_refuses: BucketRefuses,
    #[ignore = "make test-drill"] bucket_is_slow: BucketIsSlow,
    #[ignore = "make test-drill"] broker_is_down: BrokerIsDown,
    #[ignore = "make test-drill"] folder_is_unwritable: FolderIsUnwritable,
    #[ignore = "make test-drill"] log_is_unwritable: LogIsUnwritable,
    #[ignore = "make test-drill"] clock_is_wrong: ClockIsWrong,
}

pairs! {
    scaling: Scaling;
    #[ignore = "make test-drill"] bucket_refuses: BucketRefuses,
    #[ignore = "make test-drill"] bucket_is_slow: BucketIsSlow,
    #[ignore = "make test-drill"] broker_is_down: BrokerIsDown,
    #[ignore = "make test-drill"] folder_is_unwritable: FolderIsUnwritable,
    #[ignore = "make test-drill"] log_is_unwritable: LogIsUnwritable,
    #[ignore = "make test-drill"] clock_is_wrong: ClockIsWrong,
}

pairs! {
    new_machines: NewMachines;
    #[ignore = "make test-drill"] bucket_refuses: BucketRefuses,
    #[ignore = "make test-drill"] bucket_is_slow: BucketIsSlow,
    #[ignore = "make test-drill"] broker_is_down: BrokerIsDown,
    #[ignore = "make test-drill"] folder_is_unwritable: FolderIsUnwritable,
    log_is_unwritable: LogIsUnwritable,
    #[ignore = "make test-drill"] clock_is_wrong: ClockIsWrong,
}
