# The monitoring machine on Debian's image.

mock_provider "aws" {
  source = "./tests/mocks"
}

variables {
  region     = "eu-central-1"
  name       = "events"
  network_id = "vpc-0123456789abcdef0"
  subnet_ids = ["subnet-a"]

  # For the runs of ./monitoring.
  image           = null
  stock           = { package = { download = "true", sha256 = "0a" }, is_arm = false, units = {} }
  machine_type    = "t3.small"
  disk_gib        = 50
  subnet_id       = "subnet-a"
  cluster_url     = "s3://acme/events"
  bootstrap_host  = "events.example.com"
  policies        = {}
  watched         = {}
  alarm_receivers = ["arn:aws:sns:eu-central-1:123456789012:on-call"]
  tags            = {}
}

run "debian" {
  command = apply

  module {
    source = "./monitoring"
  }

  assert {
    condition     = data.aws_ami.this.owners == tolist(["136693071363"]) && one(data.aws_ami.this.filter).values == toset(["debian-13-amd64-*"])
    error_message = "The image is not Debian's."
  }

  assert {
    condition     = aws_vpc_security_group_egress_rule.repositories[0].to_port == 80 && aws_vpc_security_group_egress_rule.aws.to_port == 443
    error_message = "The machine cannot reach the package repositories."
  }

  assert {
    condition     = strcontains(output.user_data, "\"subject\": \"{{ .Status }}: {{ .GroupLabels.alertname }}\"")
    error_message = "Alerts have the default subject, which is too long for SNS."
  }
}

run "a_newer_image" {
  command = plan

  module {
    source = "./monitoring"
  }

  override_data {
    target = data.aws_ami.this
    values = { id = "ami-0fedcba9876543210" }
  }

  assert {
    condition     = aws_instance.this.ami == "ami-0123456789abcdef0"
    error_message = "A newer image of Debian replaces the machine."
  }
}

run "a_package_for_another_processor" {
  command = plan

  module {
    source = "./monitoring"
  }

  variables {
    stock = { package = { download = "true", sha256 = "0b" }, is_arm = true, units = {} }
  }

  expect_failures = [data.aws_ec2_instance_type.this]
}

run "neither_image_nor_package" {
  command = plan

  variables {
    image      = "ami-0123456789abcdef0"
    monitoring = { stock_image = true }
  }

  expect_failures = [var.monitoring]
}

run "a_secret_that_is_not_an_arn" {
  command = plan

  variables {
    image      = "ami-0123456789abcdef0"
    monitoring = { image = "ami-0123456789abcdef0", secret = { arn = "arn:aws:secretsmanager:eu-central-1:123456789012:secret:a'b-AbC123" } }
  }

  expect_failures = [var.monitoring]
}
