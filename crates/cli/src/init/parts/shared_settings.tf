  settings = {
{%- if cloud == "gcp" %}
    # Google Cloud could delete all three disks of a journal, so producers wait for the bucket: see "Durability" in README.md.
{%- else %}
    # Producers wait for the disks of three brokers instead of the bucket: see "Durability" in README.md.
{%- endif %}
    "cluster.acknowledge" = "{{ acknowledge }}"

    # Logs and the audit log outlive their machine: `lockgate logs` and `lockgate audit` read them.
    "log.bucket" = true

    # A restore point is taken every hour and before each rollout, and is kept for two days: see `lockgate backup --help`.
    "cluster.backup_interval_ms"  = 3600000
    "cluster.backup_retention_ms" = 172800000
{%- if size %}

    # For the machines of the size "{{ size.name }}": see "Size and cost" in README.md.
{%- for line in size.settings %}
    {{ line }}
{%- endfor %}
{%- endif %}
  }

  # See "Backup and restore" in README.md.
  backup             = {% if size %}{% if size.name == "small" or cloud == "azure" %}var.backup{% else %}var.backup == null ? null : merge({ machine_type = var.machine_type }, var.backup){% endif %}{% else %}var.backup{% endif %}
  restore_number     = var.restore_number
  empty_start_number = var.empty_start_number
  restoring          = var.restoring
