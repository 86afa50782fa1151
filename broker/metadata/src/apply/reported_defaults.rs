//! The topic defaults in the brokers' configurations, and the values on which all brokers agree.

use crate::{BrokerRecord, topic_config::Values};
use cairn_base::ids::BrokerId;
use imbl::OrdMap;
use std::ops::Deref;

/// The topic defaults in each broker's configuration, as last reported. A broker without any has no entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReportedDefaults(OrdMap<BrokerId, Values>);

/// What every broker's configuration says about one setting.
pub(super) enum Agreed<'a> {
    Value(&'a String),
    Unset,
}

impl ReportedDefaults {
    /// Replaces a broker's values, and drops the entries of brokers that are no longer `registered`.
    pub(super) fn record(
        &mut self,
        broker: BrokerId,
        values: &Values,
        registered: &OrdMap<BrokerId, BrokerRecord>,
    ) {
        let reports = self.0.update(broker, values.clone()).into_iter();
        let is_needed =
            |(broker, values): &(BrokerId, Values)| registered.contains_key(broker) && !values.is_empty();
        self.0 = reports.filter(is_needed).collect();
    }

    /// Whether the broker's last report had exactly these values.
    pub(super) fn is_recorded(&self, broker: BrokerId, values: &Values) -> bool {
        self.0.get(&broker).map_or(values.is_empty(), |known| known == values)
    }

    pub(super) fn value(&self, broker: BrokerId, name: &str) -> Option<&String> {
        self.0.get(&broker)?.get(name)
    }

    /// What all `registered` brokers report for a setting; `None` if they differ.
    pub(super) fn agreed(
        &self,
        name: &str,
        registered: &OrdMap<BrokerId, BrokerRecord>,
    ) -> Option<Agreed<'_>> {
        let mut reports = registered.keys().map(|broker| self.value(*broker, name));
        let first = reports.next()?;
        reports.all(|other| other == first).then(|| first.map_or(Agreed::Unset, Agreed::Value))
    }
}

impl Deref for ReportedDefaults {
    type Target = OrdMap<BrokerId, Values>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl FromIterator<(BrokerId, Values)> for ReportedDefaults {
    fn from_iter<I: IntoIterator<Item = (BrokerId, Values)>>(reports: I) -> Self {
        Self(reports.into_iter().collect())
    }
}
