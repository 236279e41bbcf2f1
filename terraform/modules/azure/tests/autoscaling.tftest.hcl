# The number of brokers, with and without autoscaling.


mock_provider "azurerm" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  name           = "events"
  resource_group = { name = "events", location = "westeurope" }
  image          = "/subscriptions/acme/resourceGroups/lockgate-images/providers/Microsoft.Compute/images/lockgate-0-1-0"
  network_id     = "/subscriptions/acme/virtualNetworks/acme"
  subnet_id      = "/subscriptions/acme/virtualNetworks/acme/subnets/brokers"
}

run "a_lower_broker_count" {
  command = plan

  variables {
    broker_count = 4
  }

  override_resource {
    target          = azurerm_lb_backend_address_pool.this
    override_during = plan
    values          = { id = "/subscriptions/acme/backendAddressPools/made", backend_ip_configurations = ["a", "b", "c", "d", "e", "f", "g"] }
  }

  assert {
    condition     = azurerm_linux_virtual_machine_scale_set.this.instances == 7 && azurerm_monitor_autoscale_setting.this[0].profile[0].capacity[0] == { minimum = 4, default = 4, maximum = 1000 }
    error_message = "The apply deletes machines, or Azure does not stop at broker_count."
  }

  assert {
    condition = [
      for rule in azurerm_monitor_autoscale_setting.this[0].profile[0].rule :
      [rule.metric_trigger[0].metric_name, rule.scale_action[0].direction, rule.scale_action[0].value]
    ] == [["DipAvailability", "Decrease", 1]]
    error_message = "Brokers are removed together or while one is not ready, or are added."
  }
}

run "on" {
  command = plan

  variables {
    autoscaling = { min = 4, max = 25, cpu_percent = 40 }
    settings    = { "cluster.acknowledge" = "journal" }
  }

  override_resource {
    target          = azurerm_lb_backend_address_pool.this
    override_during = plan
    values          = { id = "/subscriptions/acme/backendAddressPools/made", backend_ip_configurations = ["a", "b", "c", "d", "e", "f", "g"] }
  }

  assert {
    condition     = azurerm_linux_virtual_machine_scale_set.this.instances == 7
    error_message = "Terraform changes the number of brokers."
  }

  assert {
    condition     = azurerm_monitor_autoscale_setting.this[0].profile[0].capacity[0] == { minimum = 4, default = 4, maximum = 25 }
    error_message = "The limits differ."
  }

  assert {
    condition = [
      for rule in azurerm_monitor_autoscale_setting.this[0].profile[0].rule :
      join(" ", [rule.metric_trigger[0].metric_name, rule.metric_trigger[0].operator, rule.metric_trigger[0].threshold], [
        rule.scale_action[0].direction, rule.scale_action[0].type, rule.scale_action[0].value, rule.scale_action[0].cooldown
      ])
      ] == [
      "Percentage CPU GreaterThan 40 Increase ChangeCount 1 PT10M",
      "Percentage CPU GreaterThan 70 Increase PercentChangeCount 75 PT10M",
      "Percentage CPU LessThan 28 Decrease ChangeCount 1 PT10M",
      "DipAvailability GreaterThan 99.9 Decrease ChangeCount 1 PT10M",
    ]
    error_message = "The target differs, or brokers are removed together or while the bucket is unavailable."
  }
}

run "a_new_scale_set" {
  command = plan

  variables {
    autoscaling = { min = 1, max = 3 }
  }

  override_resource {
    target          = azurerm_lb_backend_address_pool.this
    override_during = plan
    values          = { id = "/subscriptions/acme/backendAddressPools/made", backend_ip_configurations = [] }
  }

  assert {
    condition     = azurerm_linux_virtual_machine_scale_set.this.instances == 1
    error_message = "The scale set does not start with min machines."
  }
}

run "a_max_below_the_running_machines" {
  command = plan

  variables {
    autoscaling = { min = 1, max = 3 }
  }

  override_resource {
    target          = azurerm_lb_backend_address_pool.this
    override_during = plan
    values          = { id = "/subscriptions/acme/backendAddressPools/made", backend_ip_configurations = ["a", "b", "c", "d"] }
  }

  expect_failures = [azurerm_monitor_autoscale_setting.this]
}

run "a_journal_with_two_brokers" {
  command = plan

  variables {
    autoscaling = { min = 2, max = 6 }
    settings    = { "cluster.acknowledge" = "journal" }
  }

  expect_failures = [var.autoscaling]
}

run "more_brokers_than_shards_without_balancing" {
  command = plan

  variables {
    autoscaling = { min = 3, max = 5 }
    settings    = { "cluster.balance" = false }
  }

  expect_failures = [var.autoscaling]
}

run "min_above_max" {
  command = plan

  variables {
    autoscaling = { min = 6, max = 5 }
  }

  expect_failures = [var.autoscaling]
}

run "a_fraction_as_target" {
  command = plan

  variables {
    autoscaling = { min = 3, max = 6, cpu_percent = 0.5 }
  }

  expect_failures = [var.autoscaling]
}
