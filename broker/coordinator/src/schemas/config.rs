//! The settings of a subject, of a context or of the default context, apart from the mode.

use super::{
    contract::Contract,
    error::{Code, RegistryError},
    values::Level,
};
use serde_json::{Map, Value};

const ALIAS: &str = "alias";
const GROUP: &str = "compatibilityGroup";
const DEFAULT_METADATA: &str = "defaultMetadata";
const DEFAULT_RULE_SET: &str = "defaultRuleSet";
const OVERRIDE_METADATA: &str = "overrideMetadata";
const OVERRIDE_RULE_SET: &str = "overrideRuleSet";

/// What one scope sets, or what is in force for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The compatibility level.
    pub level: Option<Level>,
    /// Whether schemas are normalized even if the request does not specify it.
    pub normalize: Option<bool>,
    /// The other settings.
    pub extended: Extended,
}

/// The settings for aliases, metadata and rules. In a change, an empty value removes a setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extended {
    /// The subject that requests for this one use instead.
    pub alias: Option<String>,
    /// A property of the metadata. Only versions that agree in it must be compatible.
    pub(super) group: Option<String>,
    /// What a new version's own metadata and rules are added to.
    pub(super) defaults: Contract,
    /// What is added to them.
    pub(super) overrides: Contract,
}

impl Config {
    /// Takes each setting that is absent from `parent`.
    pub(super) fn or(&self, parent: &Self) -> Self {
        let own = &self.extended;
        let inherited = &parent.extended;
        Self {
            level: self.level.or(parent.level),
            normalize: self.normalize.or(parent.normalize),
            extended: Extended {
                alias: own.alias.clone().or_else(|| inherited.alias.clone()),
                group: own.group.clone().or_else(|| inherited.group.clone()),
                defaults: own.defaults.or(&inherited.defaults),
                overrides: own.overrides.or(&inherited.overrides),
            },
        }
    }

    /// Returns the settings after a change.
    pub(super) fn changed(&self, change: &Self) -> Self {
        let mut new = change.or(self);
        let Extended { alias, group, defaults, overrides } = &mut new.extended;
        alias.take_if(|alias| alias.is_empty());
        group.take_if(|group| group.is_empty());
        *defaults = defaults.without_empty_parts();
        *overrides = overrides.without_empty_parts();
        new
    }
}

impl Extended {
    /// Parses the JSON object of a request.
    ///
    /// # Errors
    /// A setting is unknown or invalid.
    pub fn parse(json: &str) -> Result<Self, RegistryError> {
        let invalid = |problem: String| Code::NotPermitted.error(format!("invalid settings: {problem:.200}"));
        let mut fields: Map<String, Value> =
            serde_json::from_str(json).map_err(|error| invalid(error.to_string()))?;
        let extended = Self::take(&mut fields);
        if let Some(name) = fields.keys().next() {
            return Err(invalid(format!("{name:?} is unknown, or is not a string")));
        }
        for contract in [&extended.defaults, &extended.overrides] {
            Contract::parse(contract.metadata(), contract.rule_set())?;
        }
        Ok(extended)
    }

    /// Removes these settings from the fields of a record. An alias or a group that is not a string stays there.
    pub(super) fn take(fields: &mut Map<String, Value>) -> Self {
        fields.retain(|_, value| !value.is_null());
        Self {
            alias: take_text(fields, ALIAS),
            group: take_text(fields, GROUP),
            defaults: Contract::stored(fields.remove(DEFAULT_METADATA), fields.remove(DEFAULT_RULE_SET)),
            overrides: Contract::stored(fields.remove(OVERRIDE_METADATA), fields.remove(OVERRIDE_RULE_SET)),
        }
    }

    /// Returns the settings as a JSON object, unless there are none.
    pub fn to_json(&self) -> Option<String> {
        Some(self.fields())
            .filter(|fields| !fields.is_empty())
            .map(|fields| Value::Object(fields).to_string())
    }

    pub(super) fn fields(&self) -> Map<String, Value> {
        let text = |text: Option<&str>| text.filter(|text| !text.is_empty()).map(Value::from);
        let json = |json: Option<&str>| json.and_then(|json| serde_json::from_str::<Value>(json).ok());
        let fields = [
            (ALIAS, text(self.alias.as_deref())),
            (GROUP, text(self.group.as_deref())),
            (DEFAULT_METADATA, json(self.defaults.metadata())),
            (DEFAULT_RULE_SET, json(self.defaults.rule_set())),
            (OVERRIDE_METADATA, json(self.overrides.metadata())),
            (OVERRIDE_RULE_SET, json(self.overrides.rule_set())),
        ];
        fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }

    /// Whether the settings add metadata or rules to each new version.
    pub(super) fn has_contract(&self) -> bool {
        !self.defaults.is_empty() || !self.overrides.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        let names: usize = self.alias.iter().chain(&self.group).map(String::len).sum();
        names + self.defaults.bytes() + self.overrides.bytes()
    }
}

fn take_text(fields: &mut Map<String, Value>, name: &str) -> Option<String> {
    let text = fields.get(name)?.as_str()?.to_owned();
    fields.remove(name);
    Some(text)
}
