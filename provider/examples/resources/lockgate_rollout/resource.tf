# module.cluster is Lockgate's module for AWS, Azure or Google Cloud.
resource "lockgate_rollout" "cluster" {
  revision = module.cluster.rollout.revision
  version  = module.cluster.rollout.version
  brokers  = module.cluster.rollout.brokers

  protection = module.cluster.protection
}
