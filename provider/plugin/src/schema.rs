//! Schemas: the attributes of a provider, resource or data source, and how each is planned.

use super::proto::tfplugin6 as wire;
use super::{Type, Value};

/// The version of a schema that has checked objects. States of version 0 have these objects with their attributes' types.
pub(super) const CHECKED_OBJECTS_VERSION: i64 = 1;
/// The type that takes any value, in the JSON form of schemas.
const ANY_TYPE: &[u8] = b"\"dynamic\"";

/// Whether a nested attribute is an object, or a list or map of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NestingMode {
    Single,
    List,
    Map,
}

/// The type of an attribute, or the attributes nested in it.
#[derive(Debug, Clone, PartialEq)]
pub enum AttributeShape {
    Plain(Type),
    Nested(NestingMode, Vec<Attribute>),
}

/// One attribute of a schema. Start with a constructor such as [`Attribute::required`], and add properties with builder
/// methods such as [`Attribute::sensitive`].
#[derive(Debug, Clone, PartialEq)]
pub struct Attribute {
    pub(super) name: &'static str,
    pub(super) shape: AttributeShape,
    pub(super) description: &'static str,
    pub(super) required: bool,
    pub(super) optional: bool,
    pub(super) computed: bool,
    pub(super) sensitive: bool,
    pub(super) write_only: bool,
    pub(super) replaces_on_change: bool,
    pub(super) keeps_prior_on_update: bool,
    pub(super) default: Option<Value>,
}

impl Attribute {
    fn new(name: &'static str, shape: AttributeShape, description: &'static str) -> Self {
        Self {
            name,
            shape,
            description,
            required: false,
            optional: false,
            computed: false,
            sensitive: false,
            write_only: false,
            replaces_on_change: false,
            keeps_prior_on_update: false,
            default: None,
        }
    }

    pub fn required(name: &'static str, kind: Type, description: &'static str) -> Self {
        Self { required: true, ..Self::new(name, AttributeShape::Plain(kind), description) }
    }

    pub fn optional(name: &'static str, kind: Type, description: &'static str) -> Self {
        Self { optional: true, ..Self::new(name, AttributeShape::Plain(kind), description) }
    }

    /// An attribute that only the provider sets. It is never in the configuration.
    pub fn computed(name: &'static str, kind: Type, description: &'static str) -> Self {
        Self { computed: true, ..Self::new(name, AttributeShape::Plain(kind), description) }
    }

    /// One optional object with attributes of its own.
    pub fn nested(name: &'static str, attributes: Vec<Self>, description: &'static str) -> Self {
        Self { optional: true, ..Self::new(name, AttributeShape::Nested(NestingMode::Single, attributes), description) }
    }

    pub fn required_nested(name: &'static str, attributes: Vec<Self>, description: &'static str) -> Self {
        Self { required: true, optional: false, ..Self::nested(name, attributes, description) }
    }

    pub fn optional_list(name: &'static str, attributes: Vec<Self>, description: &'static str) -> Self {
        Self { optional: true, ..Self::new(name, AttributeShape::Nested(NestingMode::List, attributes), description) }
    }

    pub fn computed_list(name: &'static str, attributes: Vec<Self>, description: &'static str) -> Self {
        Self { computed: true, ..Self::new(name, AttributeShape::Nested(NestingMode::List, attributes), description) }
    }

    pub fn required_map(name: &'static str, attributes: Vec<Self>, description: &'static str) -> Self {
        Self { required: true, ..Self::new(name, AttributeShape::Nested(NestingMode::Map, attributes), description) }
    }

    pub fn optional_map(name: &'static str, attributes: Vec<Self>, description: &'static str) -> Self {
        Self { optional: true, ..Self::new(name, AttributeShape::Nested(NestingMode::Map, attributes), description) }
    }

    /// Lets the provider set the value when the configuration leaves it out.
    #[must_use]
    pub fn or_computed(mut self) -> Self {
        self.computed = true;
        self
    }

    /// Sets the value that applies when the configuration leaves the attribute out.
    #[must_use]
    pub fn default(mut self, value: impl Into<Value>) -> Self {
        self.default = Some(value.into());
        // Terraform accepts a value that is not in the configuration only for a computed attribute.
        self.computed = true;
        self
    }

    /// Keeps Terraform from printing the value.
    #[must_use]
    pub fn sensitive(mut self) -> Self {
        self.sensitive = true;
        self
    }

    /// Keeps the attribute out of plan and state. This does not work for attributes in lists and maps of objects.
    #[must_use]
    pub fn write_only(mut self) -> Self {
        self.write_only = true;
        self
    }

    /// Makes a change of the value replace the resource.
    #[must_use]
    pub fn replaces_on_change(mut self) -> Self {
        self.replaces_on_change = true;
        self
    }

    /// Declares that updates do not change the computed value, so that a plan shows it instead of "known after apply".
    #[must_use]
    pub fn keeps_prior_on_update(mut self) -> Self {
        self.keeps_prior_on_update = true;
        self
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    pub fn description(&self) -> &'static str {
        self.description
    }

    pub fn shape(&self) -> &AttributeShape {
        &self.shape
    }

    pub fn is_required(&self) -> bool {
        self.required
    }

    /// Whether only the provider sets the value.
    pub fn is_read_only(&self) -> bool {
        !self.required && !self.optional
    }

    /// Whether Terraform hides the value. It can hide a checked object only as a whole.
    pub fn is_sensitive(&self) -> bool {
        self.sensitive || self.checked_attributes().iter().any(Self::is_sensitive)
    }

    /// Whether Terraform keeps the value out of the state. It can do that for a checked object only as a whole.
    pub fn is_write_only(&self) -> bool {
        self.write_only || self.checked_attributes().iter().any(Self::is_write_only)
    }

    /// For an object that is write-only as a whole, the computed attribute that has all of it but the write-only values.
    pub fn stored_name(&self) -> Option<String> {
        if self.is_checked_object() && self.is_write_only() { Some(format!("stored_{}", self.name)) } else { None }
    }

    /// Whether the provider, and not Terraform, converts the configured value. See [`super::codec`].
    pub(super) fn is_checked_object(&self) -> bool {
        !self.checked_attributes().is_empty()
    }

    /// The attributes in a checked object; none for other attributes.
    fn checked_attributes(&self) -> &[Self] {
        match &self.shape {
            AttributeShape::Nested(_, attributes) if !self.is_read_only() => attributes,
            _ => &[],
        }
    }

    /// Whether the value can change without replacing the resource.
    pub fn changes_in_place(&self) -> bool {
        !self.replaces_on_change
    }

    pub fn default_value(&self) -> Option<&Value> {
        self.default.as_ref()
    }

    /// The attributes of a single nested object; none for other shapes.
    pub(super) fn object_attributes(&self) -> &[Self] {
        match &self.shape {
            AttributeShape::Nested(NestingMode::Single, attributes) => attributes,
            _ => &[],
        }
    }

    pub fn value_type(&self) -> Type {
        match &self.shape {
            AttributeShape::Plain(kind) => kind.clone(),
            AttributeShape::Nested(NestingMode::Single, attributes) => object_type(attributes),
            AttributeShape::Nested(NestingMode::List, attributes) => Type::List(Box::new(object_type(attributes))),
            AttributeShape::Nested(NestingMode::Map, attributes) => Type::Map(Box::new(object_type(attributes))),
        }
    }

    fn to_wire(&self) -> wire::schema::Attribute {
        // A plain attribute has only `type` on the wire, and a nested one only `nested_type`.
        let mut plain_type = Vec::new();
        let mut nested_type = None;
        match &self.shape {
            AttributeShape::Plain(kind) => plain_type = kind.to_wire(),
            AttributeShape::Nested(..) if self.is_checked_object() => plain_type = ANY_TYPE.to_vec(),
            AttributeShape::Nested(nesting, attributes) => {
                nested_type = Some(nested_type_on_wire(*nesting, attributes))
            }
        }

        // Terraform has no value of a write-only object to put into a generated configuration, or in place of an ignored
        // change. So it may be null, and the plan asks for it only in a new resource.
        let may_be_null = self.stored_name().is_some();
        wire::schema::Attribute {
            name: self.name.to_owned(),
            r#type: plain_type,
            description: self.description.to_owned(),
            required: self.required && !may_be_null,
            optional: self.optional || may_be_null,
            computed: self.computed,
            sensitive: self.is_sensitive(),
            description_kind: wire::StringKind::Markdown.into(),
            deprecated: false,
            nested_type,
            write_only: self.is_write_only(),
        }
    }

    /// The attribute with the stored name, if there is one.
    fn stored_to_wire(&self) -> Option<wire::schema::Attribute> {
        let stored = Self::computed(self.name, self.value_type(), "The object without its write-only values.");
        Some(wire::schema::Attribute { name: self.stored_name()?, ..stored.to_wire() })
    }
}

fn nested_type_on_wire(nesting: NestingMode, attributes: &[Attribute]) -> wire::schema::Object {
    use wire::schema::object::NestingMode as WireNestingMode;

    let nesting = match nesting {
        NestingMode::Single => WireNestingMode::Single,
        NestingMode::List => WireNestingMode::List,
        NestingMode::Map => WireNestingMode::Map,
    };
    let attributes = attributes.iter().map(Attribute::to_wire).collect();
    wire::schema::Object { attributes, nesting: nesting.into() }
}

pub(super) fn object_type(attributes: &[Attribute]) -> Type {
    Type::Object(attributes.iter().map(|attribute| (attribute.name.to_owned(), attribute.value_type())).collect())
}

#[derive(Debug, Clone, PartialEq)]
pub struct Schema {
    pub(super) version: i64,
    pub(super) description: &'static str,
    pub(super) attributes: Vec<Attribute>,
}

impl Schema {
    pub fn new(description: &'static str, attributes: Vec<Attribute>) -> Self {
        let version = if attributes.iter().any(Attribute::is_checked_object) { CHECKED_OBJECTS_VERSION } else { 0 };
        Self { version, description, attributes }
    }

    pub fn description(&self) -> &'static str {
        self.description
    }

    pub fn attributes(&self) -> &[Attribute] {
        &self.attributes
    }

    pub fn value_type(&self) -> Type {
        object_type(&self.attributes)
    }

    pub(super) fn to_wire(&self) -> wire::Schema {
        let stored_attributes = self.attributes.iter().filter_map(Attribute::stored_to_wire);
        wire::Schema {
            version: self.version,
            block: Some(wire::schema::Block {
                version: self.version,
                attributes: self.attributes.iter().map(Attribute::to_wire).chain(stored_attributes).collect(),
                description: self.description.to_owned(),
                description_kind: wire::StringKind::Markdown.into(),
                deprecated: false,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_and_nested_types_are_encoded() {
        let schema = Schema::new(
            "A thing.",
            vec![
                Attribute::required("name", Type::String, "Its name.").replaces_on_change(),
                Attribute::optional("secret", Type::String, "A secret.").sensitive().write_only(),
                Attribute::optional("on", Type::Bool, "On?").default(true),
                Attribute::nested("tls", vec![Attribute::optional("key", Type::String, "Key.").sensitive()], "TLS."),
                Attribute::computed_list("parts", vec![Attribute::computed("id", Type::Number, "Id.")], "Parts."),
                Attribute::required_map("hosts", vec![Attribute::optional("zone", Type::String, "Zone.")], "Hosts."),
            ],
        );
        let block = schema.to_wire().block.expect("a schema has a block");
        let [name, secret, on, tls, parts, hosts] = block.attributes.try_into().expect("six attributes");
        assert!(name.required && !name.optional && name.r#type == b"\"string\"");
        assert!(secret.sensitive && secret.write_only && secret.optional);
        assert!(on.optional && on.computed, "a default needs both, or Terraform refuses the planned value");
        assert!(parts.r#type.is_empty(), "an attribute has a type or a nested type, never both");
        let nested = parts.nested_type.expect("parts is nested");
        assert_eq!((nested.nesting, nested.attributes.len()), (2, 1));
        assert!(tls.sensitive && tls.r#type == ANY_TYPE && tls.nested_type.is_none());
        assert!(hosts.required && !hosts.sensitive && hosts.r#type == ANY_TYPE);
    }

    #[test]
    fn the_object_type_has_every_attribute() {
        let schema = Schema::new("", vec![Attribute::nested("n", vec![Attribute::optional("a", Type::Bool, "")], "")]);
        assert_eq!(schema.value_type().to_json().to_string(), r#"["object",{"n":["object",{"a":"bool"}]}]"#);
    }
}
