//! Which images a node removes when its disk fills. Pure: the clock and the figures come in.

use std::time::Duration;

use swarm_executor_base::Timestamp;

/// When pulled images that no container uses are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageRetention {
    /// An image stays at least this long after its last pull and after the removal of its last
    /// container.
    pub unused_for: Duration,
    /// Nothing is removed until the disk with the images is fuller than this. 100: nothing ever.
    pub disk_percent: u8,
}

impl Default for ImageRetention {
    fn default() -> Self {
        Self {
            unused_for: Duration::from_hours(7 * 24),
            disk_percent: 80,
        }
    }
}

/// An image, and what is known of its use.
#[derive(Clone, Debug)]
pub struct ImageUse {
    pub name: String,
    pub last_used: Timestamp,
    /// A container, running or not, was made of it.
    pub in_use: bool,
    /// It came from a registry. Any other image may exist nowhere else.
    pub pullable: bool,
}

/// How full a disk is, in blocks.
#[derive(Clone, Copy, Debug)]
pub struct DiskUse {
    pub used: u64,
    pub available: u64,
}

impl ImageRetention {
    /// How much later than its recorded use an image may have been used: a minute for a week.
    /// containerd syncs each update to disk, so not every use is recorded.
    fn slack(self) -> Duration {
        self.unused_for / 10_000
    }

    /// Whether a use at `now` has to be recorded.
    pub fn is_outdated(self, last_used: Timestamp, now: Timestamp) -> bool {
        now.since(last_used) >= self.slack()
    }

    pub fn is_above_threshold(self, disk: DiskUse) -> bool {
        let size = u128::from(disk.used) + u128::from(disk.available);
        u128::from(disk.used) * 100 > size * u128::from(self.disk_percent)
    }

    /// The images to remove if their registries have them, the longest unused first.
    pub fn removable(
        self,
        mut images: Vec<ImageUse>,
        disk: DiskUse,
        now: Timestamp,
    ) -> Vec<ImageUse> {
        if !self.is_above_threshold(disk) {
            return Vec::new();
        }
        images.retain(|image| image.pullable && !image.in_use);
        let kept_for = self.unused_for.saturating_add(self.slack());
        images.retain(|image| now.since(image.last_used) > kept_for);
        images.sort_by_key(|image| image.last_used);
        images
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3600 * 1_000_000_000;

    #[test]
    fn images_unused_for_a_week_are_removed_when_the_disk_is_full() {
        let images = [
            ("yesterday", 29, false),
            ("last week", 22, false),
            ("long ago", 1, false),
            ("long ago, in use", 1, true),
            ("built long ago", 1, false),
            ("tomorrow, by a clock that was wrong", 31, false),
        ]
        .map(|(name, day, in_use)| ImageUse {
            name: name.to_owned(),
            last_used: Timestamp(day * DAY),
            in_use,
            pullable: !name.starts_with("built"),
        });
        let removable = |used, available, disk_percent| {
            let retention = ImageRetention {
                disk_percent,
                ..ImageRetention::default()
            };
            let disk = DiskUse { used, available };
            let found = retention.removable(images.to_vec(), disk, Timestamp(30 * DAY));
            let names = found.into_iter().map(|image| image.name);
            names.collect::<Vec<_>>().join(", ")
        };
        assert_eq!(removable(81, 19, 80), "long ago, last week");
        assert_eq!(removable(80, 20, 80), "");
        assert_eq!(removable(100, 0, 100), "", "switched off");
    }

    #[test]
    fn an_image_stays_for_the_whole_time_after_a_use_that_is_not_recorded() {
        const MINUTE: u64 = DAY / 24 / 60;
        let (retention, last_used) = (ImageRetention::default(), Timestamp(0));
        assert!(!retention.is_outdated(last_used, Timestamp(MINUTE)));
        assert!(retention.is_outdated(last_used, Timestamp(2 * MINUTE)));
        let removable = |now| {
            let image = ImageUse {
                name: "app".to_owned(),
                last_used,
                in_use: false,
                pullable: true,
            };
            let (used, available) = (1, 0);
            let found = retention.removable(vec![image], DiskUse { used, available }, now);
            found.len()
        };
        assert_eq!(removable(Timestamp(7 * DAY + MINUTE)), 0);
        assert_eq!(removable(Timestamp(7 * DAY + 2 * MINUTE)), 1);
    }
}
