---
# meta/argument_specs.yml describes these variables.
hardening_ssh_port: "{{ hardening_connection.port | default(ansible_port | default(22, true)) }}"
hardening_ssh_sources: ["0.0.0.0/0", "::/0"]
hardening_client_sources: []
hardening_extra_client_ports: []
hardening_monitoring_sources: "{{ groups['lockgate_monitoring'] | default([]) | map('extract', hostvars) | map(attribute='ansible_host', default='') | list }}"
hardening_probe_sources: []
hardening_broker_sources: >-
  {{ (groups['lockgate_brokers'] | default([]) | map('extract', hostvars) | map(attribute='ansible_host', default='') | list)
     + (groups['lockgate_brokers'] | default([]) | map('extract', hostvars) | map(attribute='broker_host', default='')
        | map('lockgate.cluster.bare_host') | select('match', '^[0-9a-fA-F:.]+$') | list) }}
