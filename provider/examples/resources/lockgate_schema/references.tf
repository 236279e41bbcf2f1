# A schema that imports another one

resource "lockgate_schema" "money" {
  subject = "money.proto"
  type    = "PROTOBUF"
  schema  = <<-END
    syntax = "proto3";
    message Money { int64 cents = 1; }
  END
}

resource "lockgate_schema" "payments" {
  subject = "payments-value"
  type    = "PROTOBUF"
  schema  = <<-END
    syntax = "proto3";
    import "money.proto";
    message Payment { Money amount = 1; }
  END

  references = [{
    name    = "money.proto"
    subject = lockgate_schema.money.subject
    version = lockgate_schema.money.version
  }]
}
