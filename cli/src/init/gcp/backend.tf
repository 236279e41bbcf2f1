{% if region -%}
# Terraform's state is stored in this folder. To work on it with several people, store it in an existing bucket instead: remove the #
# below, set your bucket's name, and run `terraform init -migrate-state`.
#
# terraform {
#   backend "gcs" {
#     bucket = "acme-terraform"
#     prefix = "{{ name }}"
#   }
# }
{%- else -%}
# Stores Terraform's state in a bucket, so that several people can work with this configuration. `terraform init` asks for the name
# of an existing bucket, or takes it from `-backend-config=bucket=...`. Without this file the state is stored in this folder.
terraform {
  backend "gcs" {
    prefix = "{{ name }}"
  }
}
{%- endif %}
