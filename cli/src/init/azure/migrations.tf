# Addresses that a stored state may have. Without these blocks, Terraform would destroy the objects. A new cluster needs none of them.

moved {
  from = terraform_data.creator
  to   = module.operators.terraform_data.creator
}

moved {
  from = azurerm_role_assignment.operator
  to   = module.operators.azurerm_role_assignment.creator
}

moved {
  from = azurerm_role_assignment.operators
  to   = module.operators.azurerm_role_assignment.others
}
