# How the brokers' machines read `secrets`.

locals {
  secret_command = "${local.authorized_curl} --max-time 60 \"https://secretmanager.googleapis.com/v1/$1/versions/latest:access\""

  # The secrets that each service account reads, for the output required_policies.
  secret_ids_by_account = {
    broker  = values(var.secrets)
    monitor = local.has_monitoring ? module.inputs.monitoring.secret[*].id : []
    jump    = []
    backup  = []
  }
}

resource "google_secret_manager_secret_iam_member" "this" {
  for_each = local.creates_identities ? var.secrets : {}

  project   = split("/", each.value)[1]
  secret_id = basename(each.value)
  role      = "roles/secretmanager.secretAccessor"
  member    = google_service_account.this["broker"].member
}
