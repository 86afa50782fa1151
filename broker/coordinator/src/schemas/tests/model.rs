//! Checks S1 to S3 against a model, under random requests, reloads, compaction and writes with an unknown outcome.

use super::*;
use cairn_record::subject::{context_of, qualify};
use rand::{RngExt as _, SeedableRng as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;

const SUBJECTS: [&str; 3] = ["s", "t", ":.c:s"];

#[derive(Debug)]
enum Request {
    Register(NewVersion),
    /// Deletes one version, or with `None` the subject.
    Delete {
        subject: &'static str,
        version: Option<i32>,
        permanent: bool,
    },
    SetLevel(Option<&'static str>, Option<Level>),
    SetMode(Option<&'static str>, Option<Mode>),
}

impl Request {
    fn random(random: &mut ChaCha8Rng, model: &Model) -> Self {
        let subject = *SUBJECTS.choose(random).unwrap();
        let scope = random.random_bool(0.7).then_some(subject);
        let is_set = random.random_bool(0.6);
        let version = random.random_bool(0.5).then_some(random.random_range(1..4));
        match random.random_range(0..12) {
            0 => Self::SetLevel(scope, Level::ALL.choose(random).copied().filter(|_| is_set)),
            1 => Self::SetMode(scope, Mode::ALL.choose(random).copied().filter(|_| is_set)),
            2..8 => Self::Delete { subject, version, permanent: random.random() },
            _ => {
                let text = ["a1", "a2", "a3", "b1", "b2"].choose(random).unwrap();
                let reference = (*SUBJECTS.choose(random).unwrap(), random.random_range(1..3));
                let mut new = new_version(subject, text, random.random_bool(0.4).then_some(reference));
                if in_force(&model.modes, subject) == Mode::Import || random.random_bool(0.05) {
                    new.id = Some(random.random_range(1..12));
                    new.version = version;
                }
                Self::Register(new)
            }
        }
    }

    fn plan(&self, state: &Snapshot) -> Result<Plan, RegistryError> {
        match *self {
            Self::Register(ref new) => register(state, new),
            Self::Delete { subject, version: None, permanent } => state.delete_subject(subject, permanent),
            Self::Delete { subject, version, permanent } => state.delete_version(subject, version, permanent),
            Self::SetLevel(scope, level) => {
                state.set_config(scope, level.map(|_| Config { level, ..Config::default() }))
            }
            Self::SetMode(scope, mode) => state.set_mode(scope, mode, true),
        }
    }
}

type Settings<T> = BTreeMap<Option<&'static str>, Option<T>>;

fn in_force<T: Copy + Default>(settings: &BTreeMap<Option<&str>, Option<T>>, subject: &str) -> T {
    // Only the default context inherits the settings that have no subject.
    let parent = Some(context_of(subject)).filter(|context| !context.is_empty());
    [Some(subject), parent].iter().find_map(|scope| *settings.get(scope)?).unwrap_or_default()
}

/// The effect of all committed requests.
#[derive(Default)]
struct Model {
    versions: BTreeMap<(String, i32), Version>,
    levels: Settings<Level>,
    modes: Settings<Mode>,
    /// The schema that each id has ever named in its context, with the ids of its references.
    meanings: BTreeMap<(i32, String), (Schema, Vec<i32>)>,
}

impl Model {
    fn commit(&mut self, request: Request, plan: &Plan) {
        match request {
            Request::Register(new) => self.register(&new, &plan.versions()[0]),
            Request::Delete { subject, version, permanent } => {
                self.versions.retain(|(name, number), stored| {
                    let is_selected = name == subject && version.is_none_or(|version| version == *number);
                    assert!(!(is_selected && permanent) || stored.deleted, "a live version was removed");
                    stored.deleted |= is_selected;
                    !(is_selected && permanent)
                });
                if version.is_none() && permanent {
                    self.levels.remove(&Some(subject));
                    self.modes.remove(&Some(subject));
                }
            }
            Request::SetLevel(scope, level) => self.levels.extend([(scope, level)]),
            Request::SetMode(scope, mode) => self.modes.extend([(scope, mode)]),
        }
    }

    fn register(&mut self, new: &NewVersion, result: &Version) {
        assert_eq!((&new.schema, new.id.unwrap_or(result.id)), (&*result.schema, result.id));
        let key = (new.subject.clone(), result.version);
        if self.versions.get(&key) != Some(result) && in_force(&self.modes, &new.subject) != Mode::Import {
            assert_eq!(in_force(&self.modes, &new.subject), Mode::ReadWrite);
            let level = in_force(&self.levels, &new.subject).name();
            let live =
                self.versions.values().rev().filter(|old| old.subject == result.subject && !old.deleted);
            for (age, old) in live.enumerate() {
                let is_checked = level != "NONE" && (age == 0 || level.ends_with("TRANSITIVE"));
                assert!(
                    !is_checked || old.schema.text[..1] == new.schema.text[..1],
                    "S2: {new:?} after {old:?}"
                );
                assert!(old.version < result.version);
            }
        }
        let replaced = self.versions.insert(key, result.clone());
        assert!(replaced.is_none_or(|old| old.id == result.id), "S2: {new:?} replaced a version");
    }

    fn check(&mut self, state: &Snapshot) {
        let served = state.subjects(true).flat_map(|subject| state.versions(subject, true).unwrap());
        assert_eq!(Vec::from_iter(served), Vec::from_iter(self.versions.values()), "S2");
        for subject in SUBJECTS {
            assert_eq!(state.level(Some(subject)), in_force(&self.levels, subject));
            assert_eq!(state.mode(Some(subject)), in_force(&self.modes, subject));
        }
        for version in self.versions.values() {
            let context = context_of(&version.subject);
            let schema = &state.version_with_id(version.id, context).unwrap().schema;
            assert_eq!(*schema, version.schema, "S1");
            let resolve = |to: &Reference| {
                state
                    .version(&qualify(&version.subject, &to.subject), Some(to.version), version.deleted)
                    .expect("S3")
                    .id
            };
            let meaning = (Schema::clone(schema), schema.references.iter().map(resolve).collect());
            let first = self.meanings.entry((version.id, context.into())).or_insert_with(|| meaning.clone());
            assert_eq!(*first, meaning, "S1");
            assert_eq!(state.version_with_guid(version.guid(), "").unwrap().schema, version.schema);
        }
    }
}

/// Returns the codes of the rejections.
fn run(seed: u64) -> BTreeSet<u32> {
    println!("TEST_SEED={seed}");
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut fixture = Fixture::new();
    let mut model = Model::default();
    let mut codes = BTreeSet::new();
    for _ in 0..200 {
        // The reader has not seen the last write yet, so compaction can remove its tombstones first.
        if random.random_bool(0.1) {
            fixture.compact(random.random_range(0..=2 * fixture.end).min(fixture.end));
        }
        let state = fixture.read();
        model.check(&state);
        if random.random_bool(0.05) {
            assert_eq!(fixture.reload(), state);
        }
        let request = Request::random(&mut random, &model);
        let Ok(mut plan) = request.plan(&state).map_err(|error| codes.insert(error.code())) else { continue };
        fixture.allocate(&mut plan);
        // The leader never learns the outcome here: only the log shows whether the batch was committed.
        if random.random_bool(0.85) {
            plan.records(&state).into_iter().for_each(|record| fixture.append(record));
            model.commit(request, &plan);
        }
    }
    codes
}

#[test]
fn random_histories_keep_the_invariants() {
    if let Ok(seed) = std::env::var("TEST_SEED") {
        run(seed.parse().expect("a number"));
        return;
    }
    let codes: BTreeSet<_> = (0..100).flat_map(run).collect();
    assert_eq!(codes, [40401, 40402, 40404, 40405, 40406, 40407, 40901, 42201, 42205, 42206].into());
}
