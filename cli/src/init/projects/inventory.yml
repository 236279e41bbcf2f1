---
# Replace the user, the bucket, the clients' networks and the addresses.
all:
  vars:
    # It logs in with your SSH key, and is root or may use sudo.
    ansible_user: admin
    # The bucket has to exist. For another S3 store, add ?endpoint=https://s3.example.com
    # Without this line, each host is a single broker on its own disk.
    broker_cluster_url: s3://my-bucket/@NAME@
    # The bucket's keys, unless the machines have a cloud identity. `ansible-vault encrypt_string` encrypts a value.
    # broker_environment:
    #   AWS_ACCESS_KEY_ID: my-key
    #   AWS_SECRET_ACCESS_KEY: my-secret
    # The firewall admits clients only from these networks.
    hardening_client_sources: [192.0.2.0/24]
    # Alerts are not sent anywhere without a receiver of Alertmanager: see "Alerts" in README.md.
    # @RECEIVER@

    # Producers wait for the disks of three brokers, not for the bucket: see "Durability" in README.md.
    broker_acknowledge: journal
    # Logs and the audit log outlive their machine: `lockgate logs` and `lockgate audit` read them.
    broker_log_bucket: true
    # A restore point is taken every hour, and is kept for two days: see "Restore points and logs" in README.md.
    broker_backup_interval_ms: 3600000
    broker_host: "{{ ansible_host }}"
    broker_package: lockgate.deb
    broker_metrics_token: "{{ lookup('ansible.builtin.file', inventory_dir ~ '/metrics.token') }}"
  children:
    lockgate_brokers:
      hosts:
        kafka-1: {ansible_host: 192.0.2.11, broker_zone: zone-a}
        kafka-2: {ansible_host: 192.0.2.12, broker_zone: zone-b}
        kafka-3: {ansible_host: 192.0.2.13, broker_zone: zone-c}
    lockgate_monitoring:
      hosts:
        watch: {ansible_host: 192.0.2.20}
