# Gives the next plan another plantimestamp(), which counts seconds.
resource "terraform_data" "pause" {
  triggers_replace = timestamp()

  provisioner "local-exec" {
    command = "sleep 1"
  }
}
