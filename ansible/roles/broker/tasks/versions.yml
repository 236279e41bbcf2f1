---
# `broker_versions` gets three lines: the installed version, the wanted one, and whether that is newer, older or the same.
- name: Compare the installed version with the wanted one
  ansible.builtin.shell: |
    set -eu -o pipefail
    file={{ broker_checked_package | quote }} wanted={{ broker_package_version | string | quote }}
    {% if ansible_facts.os_family == "Debian" %}
    state=$(dpkg-query --show --showformat '${db:Status-Status} ${Version}' lockgate) || true
    case $state in "installed "*) installed=${state#* } ;; *) installed=none ;; esac
    [ ! -f "$file" ] || wanted=$(dpkg-deb --field "$file" Version)
    {% else %}
    installed=$(rpm --query --queryformat '%{VERSION}' lockgate) || installed=none
    [ ! -f "$file" ] || wanted=$(rpm --query --queryformat '%{VERSION}' --package "$file")
    {% endif %}
    printf '%s\n' "$installed" "$wanted"
    oldest=$(printf '%s\n' "$installed" "$wanted" | sort --version-sort | sed -n 1p)
    # The wanted version may have a wildcard.
    case $installed in $wanted) echo same ;; none | "$oldest") echo newer ;; *) echo older ;; esac
  args:
    executable: /bin/bash
  register: broker_versions
  changed_when: false
  check_mode: false

- name: Refuse to downgrade a single broker that runs on newer data
  ansible.builtin.assert:
    that: broker_versions.stdout_lines[2] != "older" or broker_cluster_url is truthy or not broker_service.active
    fail_msg: >-
      {{ inventory_hostname }} is a single broker with version {{ broker_versions.stdout_lines[0] }}, whose data version
      {{ broker_versions.stdout_lines[1] }} may not read. To downgrade it, run `systemctl stop lockgate` there, restore the copy of
      {{ broker_data }} from before the upgrade, and run this playbook again.
    quiet: true
  when: broker_is_upgrade
