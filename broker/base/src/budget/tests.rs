//! Tests admission and accounting.

use super::*;
use std::net::Ipv4Addr;

const BYTES_MAX: usize = 100_000;

fn client(id: &str, host: u32) -> Client {
    Client::new("User:a", id, Some(Ipv4Addr::from(host).into()))
}

fn flood(budget: &Budget, client: impl Fn(u32) -> Client) -> Vec<Charge> {
    (0..20_000).filter_map(|number| budget.admit(&client(number), 10).ok()).collect()
}

#[test]
fn flood_leaves_room_for_other_clients() {
    let letters =
        |number: u32| number.to_string().bytes().map(|digit| char::from(digit + 49)).collect::<String>();
    let floods: [(&dyn Fn(u32) -> Client, &str); 3] = [
        (&|number| client(&format!("producer-{number}"), 1), "'producer-*' at 0.0.0.1"),
        (&|number| client("job", number), "'job'"),
        (&|number| client(&letters(number), 1), "'*' at 0.0.0.1"),
    ];
    for (flooder, name) in floods {
        let budget = Budget::new("producers", BYTES_MAX);
        let mut established = budget.admit(&client("billing", 2), 10_000).unwrap();
        let charges = flood(&budget, flooder);
        let usage = budget.usage();
        assert_eq!((usage.bytes, usage.rejections), (75_000, 13_500));
        assert_eq!(usage.largest.unwrap().0.to_string(), format!("User:a with client id {name}"));
        assert!(budget.admit(&client("producer-1", 3), 1000).is_ok());
        assert!(established.try_resize(&client("billing", 2), 11_000).is_ok());
        drop((charges, established));
        assert_eq!((budget.usage().bytes, budget.usage().largest), (0, None));
    }
}

#[test]
fn several_floods_stay_within_the_budget() {
    let budget = Budget::new("groups", BYTES_MAX);
    let _charges = flood(&budget, |number| client("job", number % 20));
    assert!(budget.usage().bytes < BYTES_MAX);
    assert!(budget.admit(&client("billing", 1), 1000).is_ok());
    assert!(budget.admit(&client("billing", 1), BYTES_MAX / 4).is_err());
}

#[test]
fn loaded_state_beyond_the_budget_blocks_only_a_flood() {
    let budget = Budget::new("groups", BYTES_MAX);
    let mut loaded = budget.charge(3 * BYTES_MAX);
    let charges = flood(&budget, |_| client("job", 1));
    assert!(charges.len() < 300);
    assert!(loaded.try_resize(&client("job", 1), 3 * BYTES_MAX + 10).is_err());
    assert!(loaded.try_resize(&client("billing", 1), 3 * BYTES_MAX + 10).is_ok());
    drop(charges);
    assert_eq!(budget.usage().largest, Some((client("billing", 1), 10)));
    loaded.resize(5);
    assert_eq!((budget.usage().bytes, budget.usage().largest), (5, None));
}

#[test]
fn replicated_flood_leaves_room_for_the_largest_known_client() {
    let budget = Budget::new("producers", BYTES_MAX);
    let _established = budget.admit(&client("billing", 1), 4000).unwrap();
    let _replicated = budget.charge(71_000);
    assert!(budget.admit(&client("billing", 1), 4000).is_ok());
}

#[test]
fn flood_after_a_restart_takes_at_most_half_of_the_free_bytes() {
    for (loaded, admitted) in [(75_000, 12_500), (90_000, 5000)] {
        let budget = Budget::new("producers", BYTES_MAX);
        let _loaded = budget.charge(loaded);
        let _charges = flood(&budget, |_| client("job", 1));
        assert_eq!(budget.usage().bytes, loaded + admitted);
        assert!(budget.admit(&client("billing", 1), 4000).is_ok());
    }
}
