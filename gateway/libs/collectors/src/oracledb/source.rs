//! Connection strings: Easy Connect (`host:1521/service`), a descriptor, or a name in `tnsnames.ora`, each also behind
//! `oracle://user:password@`.
//!
//! Easy Connect is made a descriptor here: the driver ends a service's name at its first hyphen, and passes options by.
//! A string may have a password in it, so no error repeats any part of it.

use std::{env, fmt, path::PathBuf, sync::LazyLock};

use oracledb::Config;
use regex::Regex;
use syntax::Secret;

use super::tnsnames;
use crate::dial::decoded;

const SCHEME: &str = "oracle://";

/// The port of a listener.
const PORT: u16 = 1521;

/// The file of a wallet that the driver reads.
const WALLET: &str = "ewallet.pem";

/// An option whose value may have an `@`, as a login may.
static WALLET_OPTION: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("(?i)[?&]wallet[^=&@]*=").expect("it is a pattern"));

/// The wallet that a descriptor names, which the driver passes by.
static WALLET_FOLDER: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?i)\(\s*(?:my_wallet_directory|wallet_location)\s*=\s*"?([^()"]*[^()"\s])"#)
        .expect("it is a pattern")
});

/// Who logs in, where the string does not say so.
#[derive(Clone, Copy, Debug)]
pub struct Login<'a> {
    /// The user, who may be followed by `as sysdba`.
    pub user: &'a str,
    /// The user's password.
    pub password: &'a str,
}

/// A database and how to log in there.
#[derive(Clone, PartialEq, Eq)]
pub struct Source {
    /// Its hosts; a descriptor up to its first slash.
    place: String,
    /// A descriptor, or a name in `tnsnames.ora`.
    address: String,
    user: String,
    password: Secret,
    role: u8,
    wallet: Option<String>,
    wallet_password: Secret,
    ignored: Vec<String>,
}

impl Source {
    /// Reads a connection string.
    ///
    /// # Errors
    /// A sentence, to be read behind the argument's name.
    pub fn parse(text: &str, login: Login) -> Result<Self, String> {
        let (user, password, rest) = split_login(text.trim(), login)?;
        let is_descriptor = rest.starts_with('(');
        let (rest, options) = match is_descriptor {
            true => rest
                .find(")?")
                .map_or((rest, ""), |at| (&rest[..=at], &rest[at + 2..])),
            false => rest.split_once('?').unwrap_or((rest, "")),
        };
        if rest.contains('@') && !is_descriptor {
            return Err(format!(
                "has a login without {SCHEME} before it: write {SCHEME}user:password@host:1521/service, or set \
                 username and password"
            ));
        }
        let (user, role) = match user.to_ascii_lowercase().rfind(" as ") {
            Some(at) => (user[..at].trim().to_owned(), role(user[at + 4..].trim())?),
            None => (user, oracledb::AUTH_MODE_DEFAULT),
        };
        if user.is_empty() || password.is_empty() {
            let why = "needs a user and a password: logins by the operating system, by Kerberos and with the \
                       passwords in a wallet are not there";
            return Err(why.to_owned());
        }
        let hosts = match rest.split_once("//") {
            Some((_, hosts)) if !is_descriptor => hosts,
            _ => rest,
        };
        let mut source = Self {
            place: hosts.split('/').next().unwrap_or_default().to_owned(),
            address: rest.to_owned(),
            user,
            password: Secret::new(password),
            role,
            wallet: None,
            wallet_password: Secret::new(String::new()),
            ignored: Vec::new(),
        };
        let mut is_encrypted = false;
        let mut sid = None;
        for option in options.split('&').filter(|option| !option.is_empty()) {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            let value = decoded(value).trim_matches('"').to_owned();
            let name = decoded(name).to_lowercase().replace([' ', '+'], "_");
            match &*name {
                "as" | "dba_privilege" => source.role = self::role(&value)?,
                "wallet" | "wallet_location" => source.wallet = Some(value),
                "wallet_password" => source.wallet_password = Secret::new(value),
                "ssl" => is_encrypted = is_on(&value)?,
                "sid" => sid = Some(value),
                _ => source.ignored.push(name),
            }
        }
        if !is_descriptor && (rest.is_empty() || is_easy(rest) || sid.is_some()) {
            source.address = descriptor(rest, is_encrypted, sid.as_deref())?;
        } else if is_encrypted || sid.is_some() {
            let why = "has ssl or sid behind a descriptor or its name: write PROTOCOL=TCPS or SID into the descriptor";
            return Err(why.to_owned());
        } else if is_descriptor && Config::default().set_connect_string(rest).is_err() {
            return Err(
                "is a descriptor that cannot be read: see whether its brackets match".to_owned(),
            );
        }
        if !source.address.starts_with('(') && look_up(&source.address).is_err() {
            // A word that is no database's name may be a password in the wrong place.
            source.place.clear();
        }
        Ok(source)
    }

    /// What the label `instance` says; empty for a name that `tnsnames.ora` does not have.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// Names of the string's options that have no effect.
    pub fn ignored(&self) -> &[String] {
        &self.ignored
    }

    /// What the driver is told. It may read `tnsnames.ora` for that.
    pub(super) fn config(&self) -> Result<Config, String> {
        let address = match self.address.starts_with('(') {
            true => self.address.clone(),
            false => look_up(&self.address)?,
        };
        let mut config = Config::default()
            .set_connect_string(&address)
            .map_err(|error| error.to_string())?
            .set_credentials(&self.user, self.password.expose())
            .set_auth_mode(self.role)
            .set_wallet_password(self.wallet_password.expose());
        let named = || Some(WALLET_FOLDER.captures(&address)?[1].to_owned());
        let usual = || {
            let folder = admin_folder().filter(|folder| folder.join(WALLET).exists());
            Some(folder?.to_str()?.to_owned())
        };
        if let Some(wallet) = self.wallet.clone().or_else(named).or_else(usual) {
            config = config.set_wallet_location(wallet);
        }
        Ok(config)
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.place {
            "" => formatter.write_str("Oracle Database"),
            place => write!(formatter, "Oracle Database at {place}"),
        }
    }
}

/// The user, the password, and what follows them. Letters that a URL does not allow there, such as those of
/// `c##monitor`, may stand as they are.
fn split_login<'t>(text: &'t str, login: Login) -> Result<(String, String, &'t str), String> {
    let Some(rest) = text.strip_prefix(SCHEME) else {
        return Ok((login.user.to_owned(), login.password.to_owned(), text));
    };
    if !login.user.is_empty() || !login.password.is_empty() {
        return Err(format!(
            "must not begin with {SCHEME} if username or password is set"
        ));
    }
    let end = WALLET_OPTION
        .find(rest)
        .map_or(rest.len(), |option| option.start());
    let at = rest[..end].rfind('@');
    let (login, rest) = at.map_or(("", rest), |at| (&rest[..at], &rest[at + 1..]));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    Ok((decoded(user), decoded(password), rest))
}

fn is_easy(address: &str) -> bool {
    address.contains(['/', ':'])
}

/// Where Oracle's clients look for their files.
fn admin_folder() -> Option<PathBuf> {
    let folder = |name| {
        env::var_os(name)
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
    };
    folder("TNS_ADMIN").or_else(|| Some(folder("ORACLE_HOME")?.join("network/admin")))
}

/// The descriptor that a name stands for.
fn look_up(name: &str) -> Result<String, String> {
    let folder = admin_folder()
        .ok_or("write host:1521/service, or let TNS_ADMIN name the folder of tnsnames.ora")?;
    match tnsnames::find(&folder, name)? {
        found if found.starts_with('(') => Ok(found),
        found => descriptor(&found, false, None)
            .map_err(|why| format!("its entry in tnsnames.ora {why}")),
    }
}

fn is_on(word: &str) -> Result<bool, &'static str> {
    match &*word.to_lowercase() {
        "true" | "enable" | "yes" | "on" | "1" => Ok(true),
        "false" | "disable" | "no" | "off" | "0" => Ok(false),
        _ => Err("has an ssl that is neither true nor false"),
    }
}

fn role(name: &str) -> Result<u8, &'static str> {
    match &*name.to_lowercase() {
        "sysdba" => Ok(oracledb::AUTH_MODE_SYSDBA),
        "sysoper" => Ok(oracledb::AUTH_MODE_SYSOPER),
        "sysasm" => Ok(oracledb::AUTH_MODE_SYSASM),
        "sysdg" => Ok(oracledb::AUTH_MODE_SYSDGD),
        _ => Err("has a role that there is not: use sysdba, sysoper, sysasm or sysdg"),
    }
}

/// The descriptor for `[protocol://]host[:port][,host[:port]]/service[:server][/instance]`.
fn descriptor(text: &str, is_encrypted: bool, sid: Option<&str>) -> Result<String, &'static str> {
    let (protocol, rest) = match text.split_once("//") {
        Some((protocol, rest)) => (protocol.trim_end_matches(':'), rest),
        None => ("", text),
    };
    let protocol = match (&*protocol.to_lowercase(), is_encrypted) {
        ("tcps", _) | ("" | "tcp", true) => "tcps",
        ("" | "tcp", false) => "tcp",
        _ => return Err("has a protocol that there is not: use tcp:// or tcps://"),
    };
    let (hosts, rest) = rest.split_once('/').unwrap_or((rest, ""));
    let (service, instance) = rest.split_once('/').unwrap_or((rest, ""));
    let (service, server) = service.split_once(':').unwrap_or((service, ""));
    if service.is_empty() && sid.is_none() {
        return Err("lacks the service: write host:1521/service");
    }
    if rest.contains(',') {
        return Err(
            "has several services: write one,two:1521/service, or a block database for each",
        );
    }
    // A host without a port has that of the next one which has one.
    let (mut addresses, mut port) = (String::new(), PORT);
    for host in hosts.rsplit([',', ';']) {
        let host = match host.rsplit_once(':') {
            Some((host, number)) if !number.ends_with(']') => {
                port = number.parse().map_err(|_| "has a port that is no number")?;
                host
            }
            _ => host,
        };
        let host = plain(host.trim_matches(['[', ']']))?;
        if host.is_empty() {
            return Err("lacks the host");
        }
        addresses = format!("(ADDRESS=(PROTOCOL={protocol})(HOST={host})(PORT={port})){addresses}");
    }
    let mut data = String::new();
    for (name, value) in [
        ("SERVICE_NAME", service),
        ("SID", sid.unwrap_or_default()),
        ("SERVER", server),
        ("INSTANCE_NAME", instance),
    ] {
        if !value.is_empty() {
            data += &format!("({name}={})", plain(value)?);
        }
    }
    Ok(format!(
        "(DESCRIPTION=(ADDRESS_LIST={addresses})(CONNECT_DATA={data}))"
    ))
}

/// A name that stays one in a descriptor.
fn plain(name: &str) -> Result<&str, &'static str> {
    match name.contains(['(', ')', '=', '"', ' ']) {
        true => Err("has a bracket, a quote, a space or = in the name of a host or a service"),
        false => Ok(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOBODY: Login = Login {
        user: "",
        password: "",
    };
    const ME: Login = Login {
        user: "me",
        password: "hunter2",
    };

    #[test]
    fn a_login_may_have_any_letters() {
        for (text, user, password) in [
            ("oracle://me:p%40ss@db:1521/S", "me", "p@ss"),
            ("oracle://c##me:a#b%m?/@:@db:1521/S", "c##me", "a#b%m?/@:"),
            ("oracle://c%23%23me:x@db:1521/S\n", "c##me", "x"),
        ] {
            let source = Source::parse(text, NOBODY).unwrap();
            assert_eq!((&*source.user, source.password.expose()), (user, password));
            assert_eq!(source.place(), "db:1521");
        }
    }

    #[test]
    fn easy_connect_becomes_a_descriptor_that_the_driver_reads() {
        let at = |protocol, host, port| {
            format!("(ADDRESS=(PROTOCOL={protocol})(HOST={host})(PORT={port}))")
        };
        for (text, addresses, data) in [
            ("db/a-b.c", at("tcp", "db", 1521), "(SERVICE_NAME=a-b.c)"),
            ("//[::1]:9/s", at("tcp", "::1", 9), "(SERVICE_NAME=s)"),
            ("db:2/?SID=xe&SSL=true", at("tcps", "db", 2), "(SID=xe)"),
            (
                "tcps://a,b:2484/s:dedicated/one",
                at("tcps", "a", 2484) + &at("tcps", "b", 2484),
                "(SERVICE_NAME=s)(SERVER=dedicated)(INSTANCE_NAME=one)",
            ),
        ] {
            let source = Source::parse(text, ME).unwrap();
            let expected = format!("(DESCRIPTION=(ADDRESS_LIST={addresses})(CONNECT_DATA={data}))");
            assert_eq!(source.address, expected);
            assert!(source.config().is_ok(), "{text}");
            assert_eq!(Source::parse(&expected, ME).unwrap().address, expected);
        }
        assert_eq!(Source::parse("shop_high", ME).unwrap().address, "shop_high");
    }

    #[test]
    fn the_place_is_the_hosts_and_has_no_secret() {
        let descriptor =
            "(DESCRIPTION=(ADDRESS=(PROTOCOL=tcps)(HOST=db)(PORT=1))(CONNECT_DATA=(SID=s)))";
        for (address, place) in [
            ("tcps://db:1/s", "db:1"),
            ("//db/s", "db"),
            ("hunter2", ""),
            (descriptor, descriptor),
        ] {
            let text = format!("oracle://me:x@{address}?wallet_password=a@b&wallet=/w");
            let source = Source::parse(&text, NOBODY).unwrap();
            assert_eq!(
                (source.place(), source.wallet_password.expose()),
                (place, "a@b")
            );
            assert_eq!(source.wallet.as_deref(), Some("/w"));
        }
        let text = descriptor.replace(
            "(CONNECT_DATA",
            "(SECURITY=(MY_WALLET_DIRECTORY = \"/a b\" ))(CONNECT_DATA",
        );
        let config = Source::parse(&text, ME).unwrap().config().unwrap();
        assert_eq!(config.wallet_location(), Some("/a b"));
    }

    #[test]
    fn roles_are_read_and_other_options_are_named() {
        let source = Source::parse("db/s?as=sysdba&TRACE+FILE=x", ME).unwrap();
        assert_eq!(source.role, oracledb::AUTH_MODE_SYSDBA);
        assert_eq!(source.ignored(), ["trace_file"]);
        let user = "sys AS SYSASM";
        let source = Source::parse("db/s", Login { user, ..ME }).unwrap();
        assert_eq!(&*source.user, "sys");
        assert_eq!(source.role, oracledb::AUTH_MODE_SYSASM);
    }

    #[test]
    fn what_is_wrong_is_said_without_the_password() {
        for (text, login, words) in [
            ("oracle://me:hunter2@db/s", ME, "must not begin"),
            ("me/hunter2@db/s", NOBODY, "without oracle://"),
            ("oracle://me:hunter2/s", NOBODY, "needs a user"),
            ("db/s", NOBODY, "needs a user"),
            ("db:1521", ME, "lacks the service"),
            (":1521/s", ME, "lacks the host"),
            ("db:x/s", ME, "no number"),
            ("db/s)(SID=hunter2", ME, "a bracket"),
            ("a:1/s,b:1/s", ME, "several services"),
            ("db/s?ssl=maybe", ME, "neither"),
            ("name?ssl=yes", ME, "PROTOCOL=TCPS"),
            ("ldap://db/s", ME, "a protocol"),
            ("db/s?as=hunter2", ME, "a role"),
            ("(DESCRIPTION=(hunter2", ME, "brackets match"),
        ] {
            let error = Source::parse(text, login).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
