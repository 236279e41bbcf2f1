# Fill in the lines of your cloud. variables.pkr.hcl describes these and all other variables.

# tags   = { team = "events" }
# script = "company.sh"

aws_region = "eu-central-1"

# The resource group has to exist.
azure_resource_group = "lockgate-images"
azure_location       = "westeurope"

google_project = "lockgate-images"
google_zone    = "europe-west1-b"

# Use "tcg" on a machine without KVM.
qemu_accelerator = "kvm"
