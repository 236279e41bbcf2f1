# Refuses the keys that a conversion to an object type has dropped, in a value and in the objects that it contains.

locals {
  # The names of attributes, or the indexes of a list. Unlike the values, they are known during the plan.
  member_names = try([for name, member in var.typed : name], [])

  objects = concat(
    [{ path = var.name, given = try(keys(var.given), []), known = try(keys(var.typed), []) }],
    [for name in local.member_names : {
      path  = "${var.name}.${name}"
      given = try(keys(var.given[name]), [])
      known = keys(var.typed[name])
    } if can(keys(var.typed[name]))],
  )

  # A whole resource or data source may stand for an object, as in `zone = aws_route53_zone.this`. It has an id and many other attributes.
  written_objects = [for object in local.objects : object if !(contains(object.given, "id") && length(object.given) > 4)]

  problems = [
    for object in local.written_objects :
    "Unknown keys in ${object.path}: ${join(", ", setsubtract(object.given, object.known))}. It may have: ${join(", ", object.known)}."
    if length(setsubtract(object.given, object.known)) > 0
  ]
}

output "checked" {
  description = "True. A plan with -target runs the check only if a resource depends on it."
  value       = true

  precondition {
    condition = length(local.problems) == 0
    # The names of keys are no secret, even in a value that is marked as one.
    error_message = nonsensitive(sensitive(join(" ", local.problems)))
  }
}
