//! The console without a schema registry. Its pages of schemas are tested in `tests/browser/schemas.js`.

use anyhow::Result;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::console::ask;
use lockgate_harness::operator::admin_login;
use lockgate_harness::wire::{Connection, tls_config};
use serde_json::json;

#[test]
fn pages_say_how_to_enable_the_registry() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let mut connection = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(&broker)?)?;
    for path in ["schemas", "schema", "schema-diff", "schema-check", "schema-download"] {
        let request = json!({"Page": {"is_post": false, "path": path, "fields": {"subject": "orders-value"}}});
        let page = ask(&mut connection, &request)?.to_string();
        assert!(page.contains("The schema registry is off") && page.contains("enabled = true"), "{path}: {page}");
    }
    Ok(())
}
