//! Presets: the timing settings for a kind of network.

use core::time::Duration;

use super::Config;

/// The timing settings for a kind of network. Apply one with [`Config::set_preset`].
///
/// Every preset but [`Local`](Self::Local) tolerates a pause of 4 s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum Preset {
    /// The defaults, for nodes in one datacenter or region.
    #[default]
    Lan,
    /// For nodes spread over the internet:
    ///
    /// - `interval` 3 s and `phi_convict` 10, to tolerate slow links;
    /// - `acceptable_pause` 1.4, which is 4.2 s;
    /// - `fanout` 4, to make up for the less frequent rounds;
    /// - `max_datagram` 1200, to fit the IPv6 minimum MTU of 1280 bytes.
    Wan,
    /// For tests on one machine:
    ///
    /// - `interval` 100 ms, ten times faster than recommended;
    /// - `acceptable_pause` 5 intervals, because a busy machine can pause a process for hundreds of
    ///   milliseconds.
    Local,
    /// For a LAN on which idle traffic matters. An idle node sends at most two datagrams a second
    /// instead of eight. A verdict rests on fewer observers, and repairs after packet loss take
    /// longer.
    ///
    /// - `interval` 2 s and `neighbours` 2, for one heartbeat a second;
    /// - `acceptable_pause` 1.75 and `min_deviation` 0.05, which are the default times;
    /// - `phi_suspect` 4 and `phi_convict` 6, so that a crash is still detected within 7 s.
    LowTraffic,
}

impl Preset {
    /// The default configuration with this preset.
    #[must_use]
    pub const fn config(self) -> Config {
        let mut config = Config::lan();
        config.set_preset(self);
        config
    }
}

impl Config {
    /// The defaults with [`Preset::Wan`].
    #[must_use]
    pub const fn wan() -> Self {
        Preset::Wan.config()
    }

    /// The defaults with [`Preset::LowTraffic`].
    #[must_use]
    pub const fn low_traffic() -> Self {
        Preset::LowTraffic.config()
    }

    /// The defaults with [`Preset::Local`].
    #[must_use]
    pub const fn local() -> Self {
        Preset::Local.config()
    }

    /// Applies a preset. It replaces `interval`, `fanout`, `neighbours`, `phi_suspect`,
    /// `phi_convict`, `min_deviation`, `acceptable_pause` and `max_datagram`. The keys, the seeds,
    /// the cluster name and all other settings stay.
    ///
    /// ```
    /// # use gossip_core::{Config, Preset};
    /// let mut config = Config::lan();
    /// config.cluster = "orders".into();
    /// config.set_preset(Preset::Wan);
    /// assert_eq!((config.interval.as_secs(), config.cluster.as_str()), (3, "orders"));
    /// ```
    pub const fn set_preset(&mut self, preset: Preset) {
        const LAN: &Config = &Config::lan();
        self.interval = LAN.interval;
        self.fanout = LAN.fanout;
        self.neighbours = LAN.neighbours;
        self.phi_suspect = LAN.phi_suspect;
        self.phi_convict = LAN.phi_convict;
        self.min_deviation = LAN.min_deviation;
        self.acceptable_pause = LAN.acceptable_pause;
        self.max_datagram = LAN.max_datagram;
        match preset {
            Preset::Lan => {}
            Preset::Wan => {
                self.interval = Duration::from_secs(3);
                self.fanout = 4;
                self.phi_convict = 10.0;
                self.acceptable_pause = 1.4;
                self.max_datagram = 1200;
            }
            Preset::Local => {
                self.interval = Duration::from_millis(100);
                self.acceptable_pause = 5.0;
            }
            Preset::LowTraffic => {
                self.interval = Duration::from_secs(2);
                self.neighbours = 2;
                self.acceptable_pause = 1.75;
                self.min_deviation = 0.05;
                self.phi_suspect = 4.0;
                self.phi_convict = 6.0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preset_replaces_any_other_and_keeps_the_remaining_settings() {
        let presets = [Preset::Lan, Preset::Wan, Preset::Local, Preset::LowTraffic];
        let customise = |mut config: Config| {
            config.cluster = "orders".into();
            config.seeds = [([10, 0, 0, 1], 7946).into()].into();
            config.trust_refusals = false;
            config
        };
        for old in presets {
            for new in presets {
                let mut config = customise(old.config());
                config.set_preset(new);
                assert_eq!(config, customise(new.config()), "{old:?} to {new:?}");
            }
        }
    }
}
