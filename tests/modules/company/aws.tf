# What a company brings along on AWS. Another key keeps these requests out of the policy for Terraform.

provider "aws" {
  alias                       = "company"
  access_key                  = "company"
  secret_key                  = "test"
  skip_credentials_validation = true
  skip_metadata_api_check     = true
}

resource "aws_iam_instance_profile" "own" {
  provider = aws.company
  for_each = toset(["broker", "jump_host", "monitoring", "backup"])

  name = "own-${each.key}"
}

resource "aws_security_group" "own" {
  provider = aws.company
  for_each = toset(["brokers", "load_balancer", "auto_scaling", "private", "public", "jump_host", "monitoring", "backup"])

  name   = "own-${each.key}"
  vpc_id = module.network.network_id
}

resource "aws_route53_zone" "own" {
  provider = aws.company

  name = "example.com"
}
