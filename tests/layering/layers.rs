//! Enforces that a module imports only the lower layers of its crate.

use super::{
    CRATES, Layers,
    imports::{Import, module_path},
    planted,
    source::Source,
};
use std::collections::BTreeSet;

pub(super) fn violations(source: &Source, imports: &BTreeSet<Import<'_>>) -> Vec<String> {
    let layers = CRATES.iter().find(|layers| source.path.starts_with(layers.source_directory));
    let module = module_path(&source.path).and_then(|path| path.get(1).copied());
    let Some((Layers { layers, .. }, module)) = layers.zip(module) else { return Vec::new() };
    let layer_of = |module: &str| layers.iter().position(|layer| layer.contains(&module));
    let Some(from) = layer_of(module) else {
        return vec![format!("{}: give the module {module} a layer in tests/layering.rs", source.path)];
    };
    let is_allowed = |to| from < to || to == layers.len() - 1;
    imports
        .iter()
        .filter(|import| import.file == source.path)
        .filter_map(|import| import.to.get(1).copied())
        .filter(|target| *target != module && !layer_of(target).is_none_or(is_allowed))
        .map(|target| format!("{}: {module} must not import {target}", source.path))
        .collect()
}

#[test]
fn import_from_a_higher_layer_is_found() {
    let found = |path, code: &str| planted(path, &format!("//! A planted file.\n{code}\n")).len();
    assert_eq!(found("broker/storage/src/engine/mod.rs", "use crate::{state::State, log::{a, b}};"), 1);
    assert_eq!(
        found("broker/storage/src/engine/mod.rs", "use crate::{\n    state::State,\n    log::a,\n};"),
        1
    );
    assert_eq!(found("broker/storage/src/engine/reserve.rs", "use super::super::log::a;"), 1);
    assert_eq!(found("broker/replication/src/stream/sender.rs", "use crate::Replicas;"), 1, "a re-export");
    assert_eq!(found("broker/grpc/src/peers/a.rs", "fn f(x: &crate::listener::A) {}"), 1);
    assert_eq!(found("broker/grpc/src/listener/log.rs", "fn f(x: &crate::peers::Peers) {}"), 0);
    assert_eq!(found("broker/service/src/fetch/a.rs", "use crate::produce::A;"), 1, "the same layer");
    assert_eq!(found("client/cli/src/support/a.rs", "use crate::commands::topic;"), 1);
    assert_eq!(found("broker/storage/src/unlisted.rs", ""), 1);
}
