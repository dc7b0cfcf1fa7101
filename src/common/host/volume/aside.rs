//! The names of the volumes that a failover or a replacement leaves behind.

use orc_base::Time;

/// Why data that services no longer use is kept, in a volume such as `shop_db.diverged-20270101T120000`.
/// Only a removal by name deletes such a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aside {
    /// It has the writes that a failover lost.
    Diverged,
    /// It was the standby copy of a volume that has been replaced.
    Standby,
    /// It is, or belongs with, a standby copy that failed its verification.
    Damaged,
    /// A restore has replaced it.
    Replaced,
}

impl Aside {
    fn as_str(self) -> &'static str {
        match self {
            Self::Diverged => "diverged",
            Self::Standby => "standby",
            Self::Damaged => "damaged",
            Self::Replaced => "replaced",
        }
    }

    pub fn name(self, volume: &str, time: Time) -> String {
        // Restores can follow each other within a second.
        let stamp: String = time
            .to_string()
            .chars()
            .take(if self == Self::Replaced { 23 } else { 19 })
            .filter(char::is_ascii_alphanumeric)
            .collect();
        // These marks would make it a project's directory.
        let volume = volume.replace("_.", "_");
        format!("{volume:.200}.{}-{stamp}", self.as_str())
    }

    /// Goes by the name, because release 0.3.0 set no label.
    pub fn of(volume: &str) -> Option<Self> {
        let (reason, stamp) = volume.rsplit_once('.')?.1.split_once('-')?;
        let is_stamp = stamp
            .replace(|c: char| c.is_ascii_digit(), "0")
            .starts_with("00000000T000000");
        [Self::Diverged, Self::Standby, Self::Damaged, Self::Replaced]
            .into_iter()
            .find(|aside| is_stamp && aside.as_str() == reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_generated_names_count_as_set_aside() {
        let name = Aside::Diverged.name("shop_.bind.db", Time::EPOCH);
        assert_eq!(name, "shop_bind.db.diverged-19700101T000000");
        assert_eq!(Aside::of(&name), Some(Aside::Diverged));
        for other in ["db", "db.standby-1", "db.old-19700101T000000"] {
            assert_eq!(Aside::of(other), None, "{other}");
        }
    }
}
