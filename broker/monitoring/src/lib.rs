//! What operators see of a broker: its [`metrics`], its [`logs`] in the bucket, and the [`http`] listener for operations.

pub mod cgroup;
pub mod http;
pub mod logs;
pub mod metrics;
