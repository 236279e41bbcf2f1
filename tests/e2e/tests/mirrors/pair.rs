//! Two single brokers at a prompt, where `src` and `dst` are `lockgate` for the source and for the target.

use anyhow::Result;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::Prompt;

/// `SRC` and `DST` are their URLs. `mirror FLAGS` creates the mirror `m`, and `caught_up` waits for it.
pub(super) fn pair() -> Result<(Broker, Broker, Prompt)> {
    let options = Options { plaintext: true, top: vec!["maintenance_interval_ms = 200".into()], ..Options::default() };
    let source = Broker::start(&options)?;
    let target = Broker::start(&options)?;
    let prompt = Prompt::new(format!(
        r#"SRC=file://{} DST=file://{}
        src() {{ lockgate --cluster $SRC "$@"; }}
        dst() {{ lockgate --cluster $DST "$@"; }}
        caught_up() {{ dst mirror wait m --until caught-up; }}
        mirror() {{ dst mirror create m --from $SRC "$@"; caught_up; }}"#,
        source.data().display(),
        target.data().display()
    ))?;
    Ok((source, target, prompt))
}
