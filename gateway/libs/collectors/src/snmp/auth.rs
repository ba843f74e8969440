//! SNMP credentials: community strings and SNMPv3 users.

use std::sync::{LazyLock, OnceLock};

use async_snmp::{
    AuthProtocol, DesSaltState, MasterKeys, PersistedDesSaltState, PrivProtocol, UsmConfig,
};
use syntax::Secret;

use super::{ConfigError, DeviceError, yaml::YamlNode};

/// An entry of `auths`.
#[derive(Clone, Debug)]
pub(super) struct AuthConfig {
    pub(super) version: SnmpVersion,
    community: Secret,
    user: String,
    security: SecurityLevel,
    context: String,
    /// Cached, because deriving keys from passwords is deliberately slow.
    keys: OnceLock<Result<MasterKeys, String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SnmpVersion {
    V1,
    V2,
    V3,
}

/// The SNMPv3 security level.
#[derive(Clone, Debug)]
enum SecurityLevel {
    None,
    Signed(UsmSecret<AuthProtocol>),
    Encrypted(UsmSecret<AuthProtocol>, UsmSecret<PrivProtocol>),
}

#[derive(Clone, Debug)]
struct UsmSecret<P> {
    protocol: P,
    password: Secret,
}

/// Required by RFC 3414 and enforced by devices.
const PASSWORD_BYTES_MIN: usize = 8;

const SIGNING: [(&str, AuthProtocol); 6] = [
    ("MD5", AuthProtocol::Md5),
    ("SHA", AuthProtocol::Sha1),
    ("SHA224", AuthProtocol::Sha224),
    ("SHA256", AuthProtocol::Sha256),
    ("SHA384", AuthProtocol::Sha384),
    ("SHA512", AuthProtocol::Sha512),
];

const ENCRYPTION: [(&str, PrivProtocol); 6] = [
    ("DES", PrivProtocol::Des),
    ("AES", PrivProtocol::Aes128),
    ("AES192", PrivProtocol::Aes192Blumenthal),
    ("AES192C", PrivProtocol::Aes192Reeder),
    ("AES256", PrivProtocol::Aes256Blumenthal),
    ("AES256C", PrivProtocol::Aes256Reeder),
];

impl AuthConfig {
    pub(super) fn read(node: &YamlNode) -> Result<Self, ConfigError> {
        let fields = node.fields(&[
            "community",
            "security_level",
            "username",
            "password",
            "auth_protocol",
            "priv_protocol",
            "priv_password",
            "context_name",
            "version",
        ])?;
        let or = |name: &str, default: &str| match fields.get(name) {
            field if field.is_absent() => Ok(default.to_owned()),
            field => field.text(),
        };
        let version = match fields.get("version").parse("1, 2 or 3", 2)? {
            1 => SnmpVersion::V1,
            2 => SnmpVersion::V2,
            3 => SnmpVersion::V3,
            _ => return Err(fields.get("version").invalid("must be 1, 2 or 3")),
        };
        let user = fields.get("username").text()?;

        let security = match version {
            SnmpVersion::V1 | SnmpVersion::V2 => SecurityLevel::None,
            SnmpVersion::V3 if user.is_empty() => {
                return Err(fields.get("username").invalid("is required for version 3"));
            }
            SnmpVersion::V3 => {
                let signing = || {
                    let chosen = or("auth_protocol", "MD5")?;
                    read_usm_secret(
                        &fields.get("auth_protocol"),
                        &chosen,
                        &SIGNING,
                        &fields.get("password"),
                    )
                };
                let encryption = || {
                    let chosen = or("priv_protocol", "DES")?;
                    let password = fields.get("priv_password");
                    read_usm_secret(
                        &fields.get("priv_protocol"),
                        &chosen,
                        &ENCRYPTION,
                        &password,
                    )
                };
                match &*or("security_level", "noAuthNoPriv")? {
                    "noAuthNoPriv" => SecurityLevel::None,
                    "authNoPriv" => SecurityLevel::Signed(signing()?),
                    "authPriv" => SecurityLevel::Encrypted(signing()?, encryption()?),
                    _ => {
                        let message = "must be noAuthNoPriv, authNoPriv or authPriv";
                        return Err(fields.get("security_level").invalid(message));
                    }
                }
            }
        };

        Ok(Self {
            version,
            community: Secret::new(or("community", "public")?),
            user,
            security,
            context: fields.get("context_name").text()?,
            keys: OnceLock::new(),
        })
    }

    /// Builds the client's credentials. `context` overrides the configured context name.
    pub(super) fn client(&self, context: Option<&str>) -> Result<async_snmp::Auth, DeviceError> {
        let community = self.community.expose();
        match self.version {
            SnmpVersion::V1 => return Ok(async_snmp::Auth::v1(community)),
            SnmpVersion::V2 => return Ok(async_snmp::Auth::v2c(community)),
            SnmpVersion::V3 => {}
        }
        let context = context.unwrap_or(&self.context).as_bytes().to_vec();
        let user = UsmConfig::new(self.user.as_bytes().to_vec()).context_name(context);
        if let SecurityLevel::None = self.security {
            return Ok(user.into());
        }
        let keys = self
            .keys
            .get_or_init(|| self.security.keys())
            .clone()
            .map_err(DeviceError::Keys)?;
        let user = user.with_master_keys(keys);
        user.map(Into::into).map_err(DeviceError::client)
    }

    /// Returns the salt state if the privacy protocol is DES.
    pub(super) fn salts(&self) -> Option<DesSaltState> {
        match &self.security {
            SecurityLevel::Encrypted(_, UsmSecret { protocol, .. })
                if *protocol == PrivProtocol::Des =>
            {
                SALTS.clone()
            }
            _ => None,
        }
    }
}

/// A salt must never repeat for a key, so each process start uses its own range.
static SALTS: LazyLock<Option<DesSaltState>> = LazyLock::new(|| {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let seconds = now.unwrap_or_default().as_secs() & u64::from(u32::MAX >> 2);
    let before = PersistedDesSaltState::new(u32::try_from(seconds).ok()?).ok()?;
    DesSaltState::restart(before, |_| Ok::<_, std::io::Error>(())).ok()
});

impl SecurityLevel {
    fn keys(&self) -> Result<MasterKeys, String> {
        let (signing, encryption) = match self {
            Self::None => return Err("no password is configured".to_owned()),
            Self::Signed(signing) => (signing, None),
            Self::Encrypted(signing, encryption) => (signing, Some(encryption)),
        };
        let mut keys = MasterKeys::new(signing.protocol, signing.password.expose().as_bytes());
        if let Some(UsmSecret { protocol, password }) = encryption {
            keys = keys.and_then(|keys| keys.with_privacy(*protocol, password.expose().as_bytes()));
        }
        keys.map_err(|error| error.to_string())
    }
}

fn read_usm_secret<P: Copy>(
    field: &YamlNode,
    chosen: &str,
    known: &[(&str, P)],
    password: &YamlNode,
) -> Result<UsmSecret<P>, ConfigError> {
    let protocol = known.iter().find(|(name, _)| *name == chosen);
    let Some((_, protocol)) = protocol else {
        let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
        return Err(field.invalid(format!("must be one of {}", names.join(", "))));
    };
    let text = password.text()?;
    if text.len() < PASSWORD_BYTES_MIN {
        let message =
            format!("must have at least {PASSWORD_BYTES_MIN} characters, as SNMPv3 requires");
        return Err(password.invalid(message));
    }
    Ok(UsmSecret {
        protocol: *protocol,
        password: Secret::new(text),
    })
}
