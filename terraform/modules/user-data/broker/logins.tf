# Additional listeners, and logins other than passwords. If a cluster uses neither, this file must add nothing to the broker's
# configuration, because any change of the configuration replaces the machines.

locals {
  # Administrators log in with passwords, so these mechanisms stay on when others are added.
  password_mechanisms = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"]

  # The oauthbearer.* settings turn tokens on for listeners, unless the schema registry accepts tokens: then the settings may be
  # meant for the registry alone.
  has_jwks_setting        = can(var.settings["oauthbearer.jwks"])
  registry_mechanisms     = try(tolist(var.settings["schema_registry.mechanisms"]), [])
  registry_accepts_tokens = var.schema_registry && contains(local.registry_mechanisms, "OAUTHBEARER")
  listeners_accept_tokens = length(var.issuers) > 0 || (local.has_jwks_setting && !local.registry_accepts_tokens)

  has_kerberos      = var.keytab_secret != null
  kerberos_settings = local.has_kerberos ? { "kerberos.keytab" = "${local.secrets_folder}/${var.keytab_secret}" } : {}

  # Only the additional listeners offer Kerberos, because it needs stable names of brokers.
  first_listener_mechanisms      = concat(local.password_mechanisms, local.listeners_accept_tokens ? ["OAUTHBEARER"] : [])
  additional_listener_mechanisms = concat(local.first_listener_mechanisms, local.has_kerberos ? ["GSSAPI"] : [])

  certificate_path = var.certificate_secret == null ? null : "${local.secrets_folder}/${var.certificate_secret}"
  client_ca_files = {
    for name, listener in var.listeners : "/etc/lockgate/${name}-client-ca.pem" => listener.client_ca_pem
    if listener.client_ca_pem != null
  }

  # Sections of the configuration file. Settings that are null are left out.
  issuer_sections = [for issuer in var.issuers : { header = "[[issuers]]", settings = issuer }]
  mirror_sections = [for name, credential in var.mirror_credentials : { header = "[mirror_credentials.${name}]", settings = credential }]
  listener_sections = [for name, listener in var.listeners : {
    header = "[[listeners]]"
    settings = {
      name                = name
      bind                = "0.0.0.0:${listener.port}"
      advertised          = "*.${listener.domain}:${listener.port}"
      proxy_protocol_from = listener.proxy_protocol_from
      certificate_file    = local.certificate_path
      key_file            = local.certificate_path

      # With a client CA, clients log in with certificates instead of SASL.
      protocol                = listener.client_ca_pem == null ? "SASL_SSL" : "SSL"
      mechanisms              = listener.client_ca_pem == null ? local.additional_listener_mechanisms : null
      client_certificates     = listener.client_ca_pem == null ? null : "required"
      client_ca_file          = listener.client_ca_pem == null ? null : "/etc/lockgate/${name}-client-ca.pem"
      client_crl_file         = listener.client_crl_secret == null ? null : "${local.secrets_folder}/${listener.client_crl_secret}"
      principal_mapping_rules = listener.principal_mapping_rules
    }
  }]
  sections = concat(local.issuer_sections, local.mirror_sections, local.listener_sections)

  section_lines = [for section in local.sections : [
    "",
    section.header,
    [for key, value in section.settings : "${key} = ${jsonencode(value)}" if value != null],
  ]]
  first_listener_lines = local.listeners_accept_tokens ? ["mechanisms = ${jsonencode(local.first_listener_mechanisms)}"] : []

  # main.tf appends this text to the last line of the first listener's section. The leading "" ends that line if more lines follow.
  login_config = join("\n", flatten(["", local.first_listener_lines, local.section_lines]))
}
