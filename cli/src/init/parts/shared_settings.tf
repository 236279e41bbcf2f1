  package_architecture = module.presets.package_architecture

  # The presets have "cluster.acknowledge" and the limits of the size. A line here overrides them.
  settings = merge(module.presets.settings, {
    # Logs and the audit log outlive their machine: `lockgate logs` and `lockgate audit` read them.
    "log.bucket" = true

    # A restore point is taken every hour and before each rollout, and is kept for two days: see `lockgate backup --help`.
    "cluster.backup_interval_ms"  = 3600000
    "cluster.backup_retention_ms" = 172800000
  })

  # See "Backup and restore" in README.md.
  backup             = module.presets.backup
  restore_number     = var.restore_number
  empty_start_number = var.empty_start_number
  restoring          = var.restoring

  deletion_protection = var.deletion_protection
