//! Compares the released names of modules, roles, images and the running broker with the current ones.

mod ansible;
mod running;
mod terraform;

use anyhow::Result;
use lockgate_harness::program::workspace;
use lockgate_interfaces::check;

#[test]
fn terraform_modules_keep_variables_outputs_and_resources() -> Result<()> {
    check("terraform-modules", terraform::modules(&workspace().join("terraform/modules"))?);
    Ok(())
}

#[test]
fn packer_keeps_its_variables_and_sources() -> Result<()> {
    check("packer", terraform::folder("packer", &workspace().join("packer"))?);
    Ok(())
}

#[test]
fn ansible_collection_keeps_variables_and_playbooks() -> Result<()> {
    check("ansible", ansible::collection(&workspace().join("ansible"))?);
    Ok(())
}

#[test]
fn helm_chart_keeps_its_values() -> Result<()> {
    let text = std::fs::read_to_string(workspace().join("kubernetes/chart/values.yaml"))?;
    let keys = text.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| line.split_once(':'));
    let mut path = Vec::new();
    let names = keys.map(|(key, _)| {
        path.truncate(key.matches("  ").count());
        path.push(key.trim_start());
        path.join(".")
    });
    check("helm", names);
    Ok(())
}

#[test]
fn running_broker_keeps_json_fields_routes_and_files() -> Result<()> {
    let (json, running) = running::entries()?;
    check("json", json);
    check("running", running);
    Ok(())
}
