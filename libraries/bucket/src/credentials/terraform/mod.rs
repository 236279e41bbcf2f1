//! The credentials with which Terraform's providers for the clouds run in pipelines. Clients use them when the standard ones are
//! missing or refused. Brokers never do: an identity that creates clusters may do far more than a broker should.

pub(crate) mod aws;
pub(crate) mod azure;
pub(crate) mod google;
