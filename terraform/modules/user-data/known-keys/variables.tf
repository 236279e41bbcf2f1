variable "name" {
  description = "Name of the caller's variable."
  type        = string
}

variable "given" {
  description = "The value as the user has written it."
  type        = any
}

variable "typed" {
  description = "The value after the conversion to its type, which has dropped unknown keys."
  type        = any
}
