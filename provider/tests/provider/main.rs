//! Tests of the provider's schemas, which need neither Terraform nor a cluster.

mod interfaces;
mod registry_docs;
