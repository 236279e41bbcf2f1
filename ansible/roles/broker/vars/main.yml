---
# URL of the cluster for the command line. A running broker keeps its URL until it is restarted.
broker_url: "{{ broker_service.running.url | default('') or broker_cluster_url or ('file://' ~ broker_data) }}"
# The address by which its cluster knows the broker.
broker_address: "{{ broker_service.running.peer_address | default('') or broker_host | lockgate.cluster.with_port(broker_peer_port) }}"
# Ansible itself would search for a relative path inside the collection.
broker_package_file: >-
  {{ [broker_package | realpath, inventory_dir | default('.', true) ~ '/' ~ broker_package] | select('file') | first | default(broker_package) }}
broker_keytab_file: >-
  {{ [broker_keytab | expanduser | realpath, inventory_dir | default('.', true) ~ '/' ~ broker_keytab] | select('file') | first | default('') }}
broker_keytab_path: /etc/lockgate/secrets/broker.keytab
broker_is_upgrade: "{{ broker_newest | default(false) | bool }}"
# The command reads the service's credentials from its own file, because environment variables set by Ansible are visible in `ps`
# and in logs.
broker_lockgate: >-
  systemd-run --quiet --pipe --wait --collect --property EnvironmentFile=-/etc/lockgate/environment
  /usr/bin/lockgate --cluster {{ broker_url | quote }}
# Brokers of the same cluster in the inventory.
broker_members: >-
  {{ (groups['lockgate_brokers'] | map('extract', hostvars) | selectattr('broker_cluster_url', 'defined')
      | selectattr('broker_cluster_url', 'equalto', broker_cluster_url) | map(attribute='inventory_hostname') | list)
     if broker_cluster_url else [inventory_hostname] }}
# The one of them that runs commands for the whole cluster.
broker_first_member: "{{ broker_members | select('in', ansible_play_hosts) | first }}"
broker_creation: >-
  {{ ('never' if broker_backup_url else 'first start') if broker_cluster_create is none
     else 'requested' if broker_cluster_create | bool else 'never' }}
# Whether this broker has run, or another one of its cluster that has answered.
broker_cluster_has_run: >-
  {{ ([broker_service] + broker_others.results | default([])
      + broker_members | map('extract', hostvars) | selectattr('broker_service', 'defined') | map(attribute='broker_service') | list)
     | selectattr('has_run', 'defined') | map(attribute='has_run') is any }}
broker_ports: >-
  {{ {'broker_port': broker_port, 'broker_http_port': broker_http_port}
     | combine({'broker_peer_port': broker_peer_port} if broker_cluster_url else {}) }}
broker_copies_warning: >-
  The broker on {{ inventory_hostname }} is stopped, but its disk may have acknowledged records that the bucket lacks.
broker_copies_advice: >-
  A reboot is harmless, but keep the machine and its data folder. Correct the cause that `journalctl --unit lockgate` shows, start the
  brokers with lockgate.cluster.site, and run this playbook again.
broker_chosen_steps: "{{ broker_rotation_steps | default(['begin', 'switch', 'finish']) | lockgate.cluster.as_list }}"
broker_apt_name: "{{ 'lockgate=' ~ broker_package_version if broker_package_version else 'lockgate' }}"
broker_is_other_build: "{{ 'another program' in broker_check.stdout_lines | default([]) and broker_versions.stdout_lines[2] == 'same' }}"
# The file on this machine, in a loop over broker_files.
broker_item_source: >-
  {{ [item.value | expanduser | realpath, inventory_dir | default('.', true) ~ '/' ~ item.value] | select('file') | first | default(item.value) }}
broker_secret_files:
  - path: /etc/lockgate/environment
    content: |
      {% for name, value in broker_environment | dictsort %}
      {{ name }}={{ value | lockgate.cluster.to_systemd }}
      {% endfor %}
    group: root
    mode: "0600"
    wanted: "{{ broker_environment | length > 0 }}"
  - path: /etc/lockgate/secrets/metrics.token
    content: "{{ broker_metrics_token | string }}"
    group: lockgate
    mode: "0640"
    wanted: "{{ broker_metrics_token is truthy }}"
    # The broker reads it at every request, until it is restarted.
    in_use: "{{ broker_service.running.http_tls | default(false) }}"
broker_copy_arguments:
  COPY_FROM: "{{ broker_cluster_url }}"
  COPY_TO: "{{ broker_backup_url }}"
  COPY_KEEP: "{{ broker_backup_keep | int }}"
broker_copy_credentials:
  path: /etc/lockgate/lockgate-scheduled-copy.env
  content: |
    {% for name, value in (broker_backup_environment if broker_backup_url else {}) | combine(broker_copy_arguments) | dictsort %}
    {{ name }}={{ value | lockgate.cluster.to_systemd }}
    {% endfor %}
  mode: "0600"
  wanted: "{{ broker_backup_url is truthy and inventory_hostname == broker_backup_host }}"
