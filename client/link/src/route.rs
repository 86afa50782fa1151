//! Pairs a source topic with its copy: creates the copy, checks both ids, and applies partitions and settings.

use crate::{
    context::Context,
    error::{LinkError, OnSide as _},
    event::Event,
    phases, settings,
    source::{Bound, Source, Topic, bounds, cairn::topic_of, describe_one},
    status::now_ms,
};
use cairn_client::{
    ConfigEntry, NewTopic, SettingsChange, TopicAlteration, TopicDescription, link::LinkedTopic,
};
use cairn_link_state::{Binding, Change, Entry, LINK_SCOPE, Stop, StopCause};
use cairn_mirror::Side::Target;
use std::collections::BTreeMap;

/// A source topic and its copy.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) source: Topic,
    pub(crate) copy: Topic,
    pub(crate) binding: Binding,
}

impl Route {
    pub(crate) fn name(&self) -> &str {
        &self.binding.topic
    }

    /// The copy's topic id, which is the scope of its entries.
    pub(crate) fn id(&self) -> &str {
        &self.binding.copy_id
    }
}

/// A route, with the copy's current settings.
pub(crate) struct Found {
    pub(crate) route: Route,
    configs: Vec<ConfigEntry>,
}

impl Found {
    fn new(source: Topic, copy: TopicDescription, binding: Binding) -> Self {
        Self { route: Route { source, copy: topic_of(&copy), binding }, configs: copy.configs }
    }
}

/// Whether this is the link of a revert, whose copies are the original topics.
pub(crate) fn is_reversed(context: &Context) -> bool {
    context.target.side != Target
}

pub(crate) fn is_recreated(binding: &Binding, source: &Topic) -> bool {
    !binding.source_id.is_empty() && !source.id.is_empty() && binding.source_id != source.id
}

pub(crate) fn recreation() -> Stop {
    let reason = "the source topic was deleted and created again".to_owned();
    Stop { cause: StopCause::SourceRecreated, reason, time_ms: now_ms() }
}

pub(crate) fn stopped(topic: &str, stop: Stop) -> LinkError {
    LinkError::Stopped { topic: topic.to_owned(), reason: stop.reason }
}

/// Stops a topic, unless it has been promoted: its copy then has records of its own. Returns the error to report.
pub(crate) async fn stop(context: &Context, route: &Route, stop: Stop) -> Result<LinkError, LinkError> {
    // A promotion unlinks the copy before it stores its phase.
    let is_unlinked =
        context.linked_topics().await?.get(route.name()).is_some_and(|linked| linked.is_promoted);
    let store = context.store.update(|state| {
        if is_unlinked || !state.follows_source(route.id()) {
            return Err(promoted(route.name()));
        }
        Ok(vec![Change::set(route.id(), Entry::Stop(stop.clone()))])
    });
    Box::pin(store).await?;
    Ok(stopped(route.name(), stop))
}

pub(crate) fn promoted(topic: &str) -> LinkError {
    LinkError::blocked(format!("{topic} has been promoted"), "see `cairn link status`")
}

pub(crate) fn source_deleted(topic: &str) -> LinkError {
    let advice = "keep the copy with `cairn link promote --force`, or delete it";
    LinkError::blocked(format!("{topic} no longer exists on the source"), advice)
}

/// Describes a bound copy.
pub(crate) async fn copy_of(context: &Context, binding: &Binding) -> Result<TopicDescription, LinkError> {
    let copy = context.describe_copy(&binding.topic).await?;
    let copy = copy.filter(|copy| copy.summary.topic_id == binding.copy_id);
    copy.ok_or_else(|| LinkError::UnknownTopic { topic: binding.topic.clone(), place: "as this link's copy" })
}

/// Looks up both sides of a topic that follows its source. Changes nothing.
pub(crate) async fn find(
    context: &Context,
    source: &dyn Source,
    binding: &Binding,
) -> Result<Found, LinkError> {
    let name = &binding.topic;
    let topic = describe_one(source, name).await?.ok_or_else(|| source_deleted(name))?;
    let stop = context.store.with(|state| state.stop(&binding.copy_id).cloned());
    if let Some(stop) = stop.or_else(|| is_recreated(binding, &topic).then(recreation)) {
        return Err(stopped(name, stop));
    }
    Ok(Found::new(topic, copy_of(context, binding).await?, binding.clone()))
}

/// Creates and binds the copy of `topic` if necessary. `linked` is the target's entry for that name, if this link has one.
pub(crate) async fn establish(
    context: &Context,
    source: &dyn Source,
    topic: Topic,
    linked: Option<&LinkedTopic>,
) -> Result<Found, LinkError> {
    let name = topic.name.clone();
    let known = context.binding(&name);
    let is_bound = |id: &str| known.as_ref().is_some_and(|known| known.copy_id == id);
    let copy = match context.describe_copy(&name).await? {
        None => {
            if let Some(deleted) = &known {
                context.store.with(|state| phases::require_unfenced(state, deleted))?;
            }
            Box::pin(create(context, &topic)).await?
        }
        Some(copy) => match linked.filter(|linked| linked.topic_id == copy.summary.topic_id) {
            Some(linked) if !linked.is_promoted => copy,
            // The list of linked topics may be older than the binding.
            None if is_bound(&copy.summary.topic_id) => copy,
            _ => {
                let reason = format!("the target already has a topic {name} that this link cannot write to");
                return Err(LinkError::blocked(reason, "delete that topic, or omit it with --exclude"));
            }
        },
    };
    let binding = match known {
        Some(known) if known.copy_id == copy.summary.topic_id => check_source(context, known, &topic).await?,
        replaced => {
            if let Some(replaced) = replaced {
                context.forget(&replaced).await?;
            }
            bind(context, source, &topic, &copy.summary.topic_id).await?
        }
    };
    Ok(Found::new(topic, copy, binding))
}

async fn create(context: &Context, topic: &Topic) -> Result<TopicDescription, LinkError> {
    let settings = settings::overridden(&topic.settings, &context.definition()?.settings);
    let new = NewTopic::named(&topic.name).partitions(topic.partitions());
    let new = settings.into_iter().fold(new, |new, (key, value)| new.config(key, value));
    let id = context.link.create_topic(new).await.on(context.target.side)?.topic_id;
    let copy = context.target.description(&topic.name).await?.filter(|copy| copy.summary.topic_id == id);
    copy.ok_or_else(|| {
        LinkError::unavailable(context.target.side, format!("a broker does not know {} yet", topic.name))
    })
}

/// Records that the target's topic `copy_id` is the copy of `topic`.
pub(crate) async fn bind(
    context: &Context,
    source: &dyn Source,
    topic: &Topic,
    copy_id: &str,
) -> Result<Binding, LinkError> {
    let binding = Binding {
        topic: topic.name.clone(),
        source_id: topic.id.clone(),
        copy_id: copy_id.to_owned(),
        settings: settings::overridden(&topic.settings, &context.definition()?.settings),
        linked_ms: now_ms(),
        first_offsets: bounds(source, topic, Bound::Start).await?,
    };
    context.store.write(vec![Change::set(LINK_SCOPE, Entry::Topic(binding.clone()))]).await?;
    Ok(binding)
}

/// Stops the copy if its source was recreated, and fails if it has stopped.
async fn check_source(context: &Context, mut binding: Binding, topic: &Topic) -> Result<Binding, LinkError> {
    let id = binding.copy_id.clone();
    let stop = context.store.with(|state| state.stop(&id).cloned());
    let is_known_recreation = stop.as_ref().is_some_and(|stop| stop.cause == StopCause::SourceRecreated);
    match stop {
        _ if is_recreated(&binding, topic) => {
            if !is_known_recreation {
                context.store.write(vec![Change::set(&id, Entry::Stop(recreation()))]).await?;
            }
            return Err(stopped(&topic.name, recreation()));
        }
        // A broker that was out of date had reported an earlier topic of this name.
        Some(stop) if is_known_recreation && binding.source_id == topic.id => {
            context.store.write(vec![Change::remove(&id, &Entry::Stop(stop))]).await?;
        }
        Some(stop) => return Err(stopped(&topic.name, stop)),
        None => {}
    }
    // Kafka assigns ids to its topics when it is upgraded.
    if binding.source_id.is_empty() && !topic.id.is_empty() {
        binding.source_id.clone_from(&topic.id);
        context.store.write(vec![Change::set(LINK_SCOPE, Entry::Topic(binding.clone()))]).await?;
    }
    Ok(binding)
}

/// Gives the copy the partitions and the settings that the source has gained. A revert changes no setting.
pub(crate) async fn follow(context: &Context, found: &mut Found) -> Result<(), LinkError> {
    let admin = context.target.client.admin();
    let route = &mut found.route;
    let name = route.binding.topic.clone();
    if route.copy.partitions() < route.source.partitions() {
        let alteration = TopicAlteration::of(&name).partitions(route.source.partitions());
        Box::pin(admin.alter_topic(alteration)).await.on(context.target.side)?;
        route.copy = topic_of(&copy_of(context, &route.binding).await?);
    }
    if is_reversed(context) {
        return Ok(());
    }
    let overrides = context.definition()?.settings;
    let wanted = settings::overridden(&route.source.settings, &overrides);
    let changes = setting_changes(context, &route.binding, &route.source, &found.configs)?;
    if !changes.is_empty() {
        // The copy follows what its source deletes. A new override is no consent, because it may be a typing error.
        let has_new_override = changes
            .keys()
            .any(|key| overrides.contains_key(key) && wanted.get(key) != route.binding.settings.get(key));
        let change = SettingsChange::topic(alteration(&name, &changes)).allow_data_loss(!has_new_override);
        let changed = Box::pin(admin.change_settings(change.clone())).await;
        if let Err(error) = &changed
            && let Some(reason) =
                Box::pin(cairn_mirror::settings::explain_rejected_override(&admin, change, error)).await
        {
            return Err(LinkError::rejected(context.target.side, reason));
        }
        changed.on(context.target.side)?;
        context.status.report(Event::SettingsChanged { topic: name, settings: changes });
    }
    if route.binding.settings != wanted {
        route.binding.settings = wanted;
        context.store.write(vec![Change::set(LINK_SCOPE, Entry::Topic(route.binding.clone()))]).await?;
    }
    Ok(())
}

/// Returns what [`follow`] changes in a copy that has `configs`. `None` resets a setting.
pub(crate) fn setting_changes(
    context: &Context,
    binding: &Binding,
    source: &Topic,
    configs: &[ConfigEntry],
) -> Result<BTreeMap<String, Option<String>>, LinkError> {
    let mut overrides = context.definition()?.settings;
    let wanted = settings::overridden(&source.settings, &overrides);
    overrides.retain(|_, value| !value.is_empty());
    Ok(cairn_mirror::settings::changes(&binding.settings, &wanted, &overrides, configs))
}

pub(crate) fn alteration(topic: &str, changes: &BTreeMap<String, Option<String>>) -> TopicAlteration {
    changes.iter().fold(TopicAlteration::of(topic), |alteration, (key, value)| match value {
        Some(value) => alteration.config(key, value),
        None => alteration.reset_config(key),
    })
}
