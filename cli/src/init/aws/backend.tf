{% if region -%}
# Terraform's state is stored in this folder. To work with others, store it in an existing bucket: remove the # below, set the bucket, and
# run `terraform init -migrate-state`.
#
# terraform {
#   backend "s3" {
#     bucket       = "my-terraform-states"
#     key          = "{{ name }}/terraform.tfstate"
#     region       = "{{ region }}"
#     encrypt      = true
#     use_lockfile = true
#   }
# }
{%- else -%}
# Stores Terraform's state in an existing bucket, so that several people can work with this configuration. Pass the bucket and its region:
#
#   terraform init -backend-config=bucket=my-terraform-states -backend-config=region=eu-central-1
#
# Without this file the state is stored in this folder.
terraform {
  backend "s3" {
    key          = "{{ name }}/terraform.tfstate"
    encrypt      = true
    use_lockfile = true
  }
}
{%- endif %}
