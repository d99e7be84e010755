use swarm_model::types::{VolumeAccess, VolumePolicy, VolumeUser, Watch, WatchState};

use super::*;

fn unlabelled() -> Volume {
    let user = VolumeUser {
        service: "web".into(),
        policy: VolumePolicy::Auto,
        access: VolumeAccess::Exclusive,
        is_active: true,
        is_deployed: true,
        ..VolumeUser::default()
    };
    Volume {
        users: vec![user],
        ..at_rest("db")
    }
}

impl Bench {
    fn watching() -> Self {
        let mut home = Self::at_home();
        home.assign(&[unlabelled()]);
        home
    }

    /// The report about changes that the last event has caused.
    fn watch(&self) -> Option<Watch> {
        self.commands.iter().rev().find_map(|command| {
            let Command::Report(VolumeReport {
                fact: VolumeFact::Watched(watch),
                ..
            }) = command
            else {
                return None;
            };
            Some(*watch)
        })
    }

    fn state(&self) -> Option<WatchState> {
        self.watch().map(|watch| watch.state)
    }

    fn write(&mut self) {
        self.fingerprint = self.fingerprint.map(|fingerprint| fingerprint + 1);
        self.take(Event::Changed("db".into()));
    }

    fn wait(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.take(Event::Timer);
    }
}

#[test]
fn a_change_is_reported_at_once_and_its_end_after_a_survey() {
    let mut home = Bench::watching();
    assert_eq!(home.state(), Some(WatchState::Quiet));

    home.write();
    assert_eq!(home.state(), Some(WatchState::Changing));
    home.wait(1);
    let watch = home.watch().unwrap();
    assert_eq!((watch.state, watch.fingerprint), (WatchState::Quiet, 2));
}

#[test]
fn the_sixth_change_makes_a_volume_busy_until_it_rests_between_two_surveys() {
    let mut home = Bench::watching();
    for _ in 0..5 {
        home.write();
        home.wait(10);
        assert_eq!(home.state(), Some(WatchState::Quiet));
    }

    home.write();
    assert_eq!(home.state(), Some(WatchState::Busy));
    home.wait(60);
    assert_ne!(home.state(), Some(WatchState::Quiet));
    home.wait(60);
    assert_eq!(home.state(), Some(WatchState::Quiet));
}

#[test]
fn a_survey_finds_a_write_without_an_event_and_a_volume_that_has_grown() {
    let mut home = Bench::watching();
    home.fingerprint = Some(2);
    home.wait(60);
    assert_eq!(home.state(), Some(WatchState::Changing));

    home.fingerprint = None;
    home.wait(1);
    assert_eq!(home.state(), Some(WatchState::Large));
}

#[test]
fn a_change_during_a_survey_leaves_the_volume_changing() {
    let mut home = Bench::watching();
    home.is_held = |action| *action == Action::Survey;
    home.wait(60);
    home.take(Event::Changed("db".into()));

    home.finish_held(Ok(Outcome::Survey(Some(1))));
    assert_eq!(home.state(), Some(WatchState::Changing));
}

#[test]
fn a_volume_with_a_policy_is_not_watched() {
    let mut volume = unlabelled();
    volume.users[0].policy = VolumePolicy::Keep;

    let mut home = Bench::at_home();
    let log = home.assign(&[volume]);
    assert!(!log.contains(&"db: Survey".to_string()), "{log:?}");
}
