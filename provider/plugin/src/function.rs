//! Functions of a provider, which configurations call as `provider::NAME::function(…)`.

use super::proto::tfplugin6 as wire;
use super::{Type, Value};

#[derive(Debug, Clone, PartialEq)]
pub struct Parameter {
    pub name: &'static str,
    pub kind: Type,
    pub description: &'static str,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Signature {
    /// A description of one line.
    pub summary: &'static str,
    pub description: &'static str,
    pub parameters: Vec<Parameter>,
    pub returns: Type,
}

impl Signature {
    pub(super) fn to_wire(&self) -> wire::Function {
        let parameters = self.parameters.iter().map(|parameter| wire::function::Parameter {
            name: parameter.name.to_owned(),
            r#type: parameter.kind.to_wire(),
            allow_null_value: false,
            // Without this, one unknown argument makes Terraform treat the whole result as unknown. The result could then not
            // be used in `for_each`, which needs a map with known keys.
            allow_unknown_values: true,
            description: parameter.description.to_owned(),
            description_kind: wire::StringKind::Markdown.into(),
        });

        wire::Function {
            parameters: parameters.collect(),
            r#return: Some(wire::function::Return { r#type: self.returns.to_wire() }),
            summary: self.summary.to_owned(),
            description: self.description.to_owned(),
            description_kind: wire::StringKind::Markdown.into(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FunctionError {
    pub argument_index: Option<usize>,
    pub text: String,
}

impl FunctionError {
    pub(super) fn to_wire(&self) -> wire::FunctionError {
        let function_argument = self.argument_index.and_then(|index| i64::try_from(index).ok());
        // Terraform adds a full stop.
        let text = self.text.trim_end_matches('.').to_owned();
        wire::FunctionError { text, function_argument }
    }
}

/// A function. Its result depends on the arguments alone, so it needs no configured provider.
pub trait Function: Send + Sync + 'static {
    fn name(&self) -> &'static str;

    fn signature(&self) -> Signature;

    /// Computes the result from one argument for each parameter. No argument is null, but any value in them may be unknown.
    fn call(&self, arguments: &[Value]) -> Result<Value, FunctionError>;
}
