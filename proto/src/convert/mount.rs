//! The kind of a mount, which has one more variant in messages than in the model.

use swarm_model::types::{MountKind, VolumeDriver};

use super::{ConvertError, Wire, field::read};
use crate::wire::mount::Kind;

impl Wire for MountKind {
    type Message = Kind;

    fn to_wire(&self) -> Kind {
        match self {
            Self::Bind(bind) => Kind::Bind(bind.to_wire()),
            Self::Volume(volume) => match volume.driver {
                VolumeDriver::Local => Kind::Volume(volume.to_wire()),
                VolumeDriver::Plugin(_) => Kind::PluginVolume(volume.to_wire()),
            },
            Self::Tmpfs(tmpfs) => Kind::Tmpfs(tmpfs.to_wire()),
        }
    }

    fn from_wire(message: Kind) -> Result<Self, ConvertError> {
        Ok(match message {
            Kind::Bind(bind) => Self::Bind(read("bind", bind)?),
            Kind::Volume(volume) => Self::Volume(read("volume", volume)?),
            Kind::PluginVolume(volume) => Self::Volume(read("plugin_volume", volume)?),
            Kind::Tmpfs(tmpfs) => Self::Tmpfs(read("tmpfs", tmpfs)?),
        })
    }
}

impl Wire for VolumeDriver {
    type Message = String;

    fn to_wire(&self) -> String {
        self.clone().into()
    }

    fn from_wire(name: String) -> Result<Self, ConvertError> {
        Ok(name.into())
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::types::{Mount, VolumeMount};

    use super::*;

    #[test]
    fn a_peer_that_knows_no_volume_plugins_refuses_their_mounts() {
        let mount = Mount {
            kind: MountKind::Volume(VolumeMount {
                driver: VolumeDriver::named("rclone"),
                ..VolumeMount::default()
            }),
            ..Mount::default()
        };
        let mut message = mount.to_wire();
        assert_eq!(Mount::from_wire(message.clone()), Ok(mount));
        // Such a peer skips the field.
        let skipped = message.kind.take();
        assert!(matches!(skipped, Some(Kind::PluginVolume(_))));
        assert!(Mount::from_wire(message).is_err());
    }
}
