//! Schemas: the attributes of a provider, resource or data source, and how each is planned.

use super::proto::tfplugin6 as wire;
use super::{Type, Value};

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
    /// A change of the value replaces the resource.
    pub(super) replaces: bool,
    /// The computed value stays the same when the resource is updated.
    pub(super) keeps_prior: bool,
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
            replaces: false,
            keeps_prior: false,
            default: None,
        }
    }

    /// An attribute that must be in the configuration.
    pub fn required(name: &'static str, kind: Type, description: &'static str) -> Self {
        Self { required: true, ..Self::new(name, AttributeShape::Plain(kind), description) }
    }

    /// An attribute that may be in the configuration.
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

    /// One object that must be in the configuration.
    pub fn required_nested(name: &'static str, attributes: Vec<Self>, description: &'static str) -> Self {
        Self { required: true, optional: false, ..Self::nested(name, attributes, description) }
    }

    /// A list of objects that may be in the configuration.
    pub fn optional_list(name: &'static str, attributes: Vec<Self>, description: &'static str) -> Self {
        Self { optional: true, ..Self::new(name, AttributeShape::Nested(NestingMode::List, attributes), description) }
    }

    /// A list of objects that the provider sets.
    pub fn computed_list(name: &'static str, attributes: Vec<Self>, description: &'static str) -> Self {
        Self { computed: true, ..Self::new(name, AttributeShape::Nested(NestingMode::List, attributes), description) }
    }

    /// A map of objects that must be in the configuration.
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
    pub fn replaces(mut self) -> Self {
        self.replaces = true;
        self
    }

    /// Declares that updates do not change the computed value, so that a plan shows it instead of "known after apply".
    #[must_use]
    pub fn keeps_prior(mut self) -> Self {
        self.keeps_prior = true;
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

    pub fn is_sensitive(&self) -> bool {
        self.sensitive
    }

    pub fn is_write_only(&self) -> bool {
        self.write_only
    }

    /// Whether the value can change without replacing the resource.
    pub fn changes_in_place(&self) -> bool {
        !self.replaces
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

    /// The type of its values.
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
            AttributeShape::Nested(nesting, attributes) => {
                nested_type = Some(nested_type_on_wire(*nesting, attributes))
            }
        }

        wire::schema::Attribute {
            name: self.name.to_owned(),
            r#type: plain_type,
            description: self.description.to_owned(),
            required: self.required,
            optional: self.optional,
            computed: self.computed,
            sensitive: self.sensitive,
            description_kind: wire::StringKind::Markdown.into(),
            deprecated: false,
            nested_type,
            write_only: self.write_only,
        }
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

/// The type of an object with these attributes.
pub(super) fn object_type(attributes: &[Attribute]) -> Type {
    Type::Object(attributes.iter().map(|attribute| (attribute.name.to_owned(), attribute.value_type())).collect())
}

/// The attributes of a provider, resource or data source.
#[derive(Debug, Clone, PartialEq)]
pub struct Schema {
    pub(super) version: i64,
    pub(super) description: &'static str,
    pub(super) attributes: Vec<Attribute>,
}

impl Schema {
    /// A schema of version 0.
    pub fn new(description: &'static str, attributes: Vec<Attribute>) -> Self {
        Self { version: 0, description, attributes }
    }

    pub fn description(&self) -> &'static str {
        self.description
    }

    pub fn attributes(&self) -> &[Attribute] {
        &self.attributes
    }

    /// The type of the whole object.
    pub fn value_type(&self) -> Type {
        object_type(&self.attributes)
    }

    pub(super) fn to_wire(&self) -> wire::Schema {
        wire::Schema {
            version: self.version,
            block: Some(wire::schema::Block {
                version: self.version,
                attributes: self.attributes.iter().map(Attribute::to_wire).collect(),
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
                Attribute::required("name", Type::String, "Its name.").replaces(),
                Attribute::optional("secret", Type::String, "A secret.").sensitive().write_only(),
                Attribute::optional("on", Type::Bool, "On?").default(true),
                Attribute::nested("tls", vec![Attribute::optional("ca", Type::String, "CA.")], "TLS."),
                Attribute::computed_list("parts", vec![Attribute::computed("id", Type::Number, "Id.")], "Parts."),
                Attribute::required_map("hosts", vec![Attribute::optional("zone", Type::String, "Zone.")], "Hosts."),
            ],
        );
        let block = schema.to_wire().block.expect("a schema has a block");
        let [name, secret, on, tls, parts, hosts] = block.attributes.try_into().expect("six attributes");
        assert!(name.required && !name.optional && name.r#type == b"\"string\"");
        assert!(secret.sensitive && secret.write_only && secret.optional);
        assert!(on.optional && on.computed, "a default needs both, or Terraform refuses the planned value");
        let nested = tls.nested_type.expect("tls is nested");
        assert!(tls.r#type.is_empty(), "an attribute has a type or a nested type, never both");
        assert_eq!((nested.nesting, nested.attributes.len()), (1, 1));
        assert_eq!(parts.nested_type.expect("parts is nested").nesting, 2);
        assert!(hosts.required && hosts.nested_type.expect("hosts is nested").nesting == 4);
    }

    #[test]
    fn the_object_type_has_every_attribute() {
        let schema = Schema::new("", vec![Attribute::nested("n", vec![Attribute::optional("a", Type::Bool, "")], "")]);
        assert_eq!(schema.value_type().to_json().to_string(), r#"["object",{"n":["object",{"a":"bool"}]}]"#);
    }
}
