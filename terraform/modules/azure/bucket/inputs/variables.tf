# The types and defaults of the objects in ../variables.tf: see ../inputs.tf.

variable "resource_group" {
  type = object({ name = string, location = string })
}

variable "key" {
  type = object({ id = string, identity_id = string })
}
