---
- name: Render the broker's configuration
  hosts: localhost
  gather_facts: false
  vars_files: [../roles/broker/defaults/main.yml]
  vars:
    clients: |

      [[listeners]]
      name = "clients"
      bind = "0.0.0.0:9093"
      advertised = "b1:9093"
      protocol = "SASL_SSL"
  tasks:
    - name: Check that of a plain broker, which must not change
      vars:
        broker_host: b1
      ansible.builtin.assert:
        that: lookup('template', '../roles/broker/templates/lockgate.toml.j2').endswith('"127.0.0.1:9644"\n' ~ clients)
        quiet: true

    - name: Check that a broker in a cluster gets only another data folder than the default one
      vars:
        broker_host: b1
        broker_cluster_url: s3://bucket/kafka
        broker_data: "{{ item.folder }}"
      ansible.builtin.assert:
        that: lookup('template', '../roles/broker/templates/lockgate.toml.j2') | regex_findall('data = .*') == item.lines
        quiet: true
      loop:
        - {folder: /var/lib/lockgate, lines: []}
        - {folder: /srv/kafka, lines: ['data = "/srv/kafka"']}

    - name: Check that the grace for deleted topics is the program's, unless it is set
      vars:
        broker_host: b1
        rendered: "{{ lookup('template', '../roles/broker/templates/lockgate.toml.j2', template_vars=item.variables) }}"
      ansible.builtin.assert:
        that: rendered | regex_findall('topic_deletion_grace_ms.*') == item.lines
        quiet: true
      loop:
        - {variables: {}, lines: []}
        - {variables: {broker_topic_deletion_grace_ms: 0}, lines: [topic_deletion_grace_ms = 0]}

    - name: Check one with all logins
      vars:
        broker_host: b1
        broker_keytab: b1.keytab
        broker_issuers: [{issuer: "https://login.example", required_claims: ['team="größe"']}]
        broker_mirror_credentials: {msk: {bootstrap_servers: ["b-1:9098"], tls: true}}
        broker_listeners: [{name: clients, key_file: /etc/lockgate/files/tls.pem}, {name: certificates, protocol: SSL}]
        expected: |
          kerberos.keytab = "/etc/lockgate/secrets/broker.keytab"

          [[issuers]]
          issuer = "https://login.example"
          required_claims = ["team=\"größe\""]

          [mirror_credentials.msk]
          bootstrap_servers = ["b-1:9098"]
          tls = true

          [[listeners]]
          name = "certificates"
          protocol = "SSL"
          {{ clients }}mechanisms = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN", "GSSAPI", "OAUTHBEARER"]
          key_file = "/etc/lockgate/files/tls.pem"
        rendered: "{{ lookup('template', '../roles/broker/templates/lockgate.toml.j2') }}"
      ansible.builtin.assert:
        that: rendered.endswith(expected)
        fail_msg: "{{ rendered }}"
        quiet: true
