# Brokers may create a cluster only while the bucket has a permit with the stamp in their user data. The first broker that is ready
# removes the stamp. If Terraform replaces a lost permit, the new one has another stamp, while the state keeps the first.

resource "terraform_data" "first_stamp" {
  count = var.permit == null ? 0 : 1
  input = var.permit.stamp

  lifecycle {
    ignore_changes = [input]
  }
}

locals {
  permit_files = var.permit == null || var.restored ? {} : {
    "/etc/lockgate/permit" = templatefile("${path.module}/templates/permit.sh.tftpl", {
      request = indent(2, trimspace(var.permit.request))
      stamp   = terraform_data.first_stamp[0].input
      content = var.permit.content
    })

    "/etc/systemd/system/lockgate.service.d/permit.conf" = file("${path.module}/templates/permit.conf")
  }
}
