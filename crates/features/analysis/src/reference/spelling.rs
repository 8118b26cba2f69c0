//! How a name is written in tags, and whether it can be told from ordinary words in a title.

use std::collections::BTreeSet;

use cresset_interop::words::each_word;

/// Minimum length of a name that is sought in titles.
pub(super) const TITLE_NAME_CHARS_MIN: usize = 4;
/// Minimum length of a preferred name that is one plain word. Most shorter words are ordinary.
pub(super) const PREFERRED_WORD_CHARS_MIN: usize = 5;
/// The same for an alias.
pub(super) const ALIAS_WORD_CHARS_MIN: usize = 6;

/// Names in ATT&CK and MISP's galaxy of actors that a title is likely to use in another sense, and common technical terms.
const ORDINARY_WORDS: &str = "\
    activemq alibaba aluminum amoeba anchor andromeda apostle armageddon autoit avenger axiom backdoor backspace beijing biscuit \
    bitlocker bitter bookworm butterfly calcium calendar cannon carbon cardinal castle chaos chatgpt chimera chromium cicada \
    cleaver clickfix cobalt comment copper covenant crimson crowdstrike crutch cybercrime ddos denis disco docusign donut elise \
    elmer embargo emissary equation esxi expand explosive ferocious flame flipside forfiles fortigate fortios frankenstein github \
    gitlab gorilla griffon guacamaya helium inception iocs iphone iron javascript kevin krypton labubu linkedin longhorn lucifer \
    lurid m365 macos manageengine mango mantis matryoshka medusa mercury meteor mikrotik milan mirage mongodb monsoon moonlight \
    morpho mosquito mysql mythic netscaler newscaster nickel ninja nis2 nitro nodejs o365 oauth octopus office365 onenote openai \
    opendir opendirectory openssh oxygen pacemaker pandora paypal peppy pickaxe pioneer pitstop plead polaris popeye poseidon \
    postgresql prestige proton pypi raindrop reaper reptile responder riptide route rover royal ruler samurai scarab scimitar \
    sharepoint shark siesta silence silicon sodium solar sonicwall spaceship spark stopransomware summit superman supernova \
    teamcity teardrop tiktok trident ttps uppercut vermin virustotal vmware voyeur vscode watchdog web3 webshell whatsapp win32 \
    windshield wiper wordpress wraith youtube zipline";

/// What Malpedia writes in brackets after a family that exists for several systems.
const PLATFORMS: [&str; 10] =
    ["ELF", "Windows", "Linux", "Android", "OS X", "macOS", "iOS", "Powershell", "Javascript", "Python"];

/// A family's name without a platform, as in `Heron (ELF)`.
pub(super) fn strip_platform(name: &str) -> &str {
    match name.strip_suffix(')').and_then(|rest| rest.rsplit_once('(')) {
        Some((bare, platform)) if PLATFORMS.iter().any(|known| known.eq_ignore_ascii_case(platform)) => bare.trim_end(),
        _ => name,
    }
}

/// A family's name without a platform, and with each.
pub(super) fn list_platform_spellings(name: &str) -> impl Iterator<Item = String> {
    let bare = strip_platform(name);
    PLATFORMS.iter().map(move |platform| format!("{bare} ({platform})")).chain([bare.to_owned()])
}

/// Whether a name is made up: it has a digit or a capital among small letters, and is not a common term such as
/// `JavaScript` or `RaaS`.
pub(super) fn has_digit_or_camel_case(name: &str) -> bool {
    let has_inner_capital = name.contains(char::is_lowercase) && name.chars().skip(1).any(char::is_uppercase);
    let has_digit = name.contains(char::is_alphabetic) && name.contains(|character: char| character.is_ascii_digit());
    name.chars().count() >= TITLE_NAME_CHARS_MIN
        && !name.contains(' ')
        && (has_inner_capital || has_digit)
        && !name.ends_with("aaS")
        && !is_ordinary_word(name)
}

/// Whether a name can hardly mean anything else: it is coined, has several words, or is an unusual word of at least this length.
pub(super) fn is_distinctive_entity_name(name: &str, word_chars_min: usize) -> bool {
    let chars = name.chars().count();
    has_digit_or_camel_case(name)
        || (name.contains(' ') && chars >= TITLE_NAME_CHARS_MIN)
        || (chars >= word_chars_min && !is_ordinary_word(name))
}

/// An actor's name without a trailing "Group", unless it has none or an ordinary word remains.
pub(super) fn strip_group_suffix(name: &str) -> Option<&str> {
    let (rest, last) = name.rsplit_once(' ')?;
    (last.eq_ignore_ascii_case("group") && !is_ordinary_word(rest)).then_some(rest)
}

/// A name of two words as one, like `GreyHeron`, unless that is short or an ordinary word.
pub(super) fn join_into_one_word(name: &str) -> Option<String> {
    let (first, last) = name.split_once(' ').filter(|(_, last)| !last.eq_ignore_ascii_case("group"))?;
    let word = format!("{first}{last}");
    let is_plain = word.chars().all(char::is_alphabetic);
    (is_plain && word.chars().count() >= ALIAS_WORD_CHARS_MIN && !is_ordinary_word(&word)).then_some(word)
}

/// The plain tags that stand for these names, in small letters: `apt28`, `apt 28` and `apt-28`, and each also without "Group".
pub(super) fn list_tag_spellings<'n>(names: impl IntoIterator<Item = &'n str>) -> BTreeSet<String> {
    let mut tags = BTreeSet::new();
    for name in names.into_iter().flat_map(|name| std::iter::once(name).chain(strip_group_suffix(name))) {
        let mut words = Vec::new();
        each_word(name, |word, _| words.push(word.to_owned()));
        tags.extend(["", " ", "-"].map(|separator| words.join(separator)));
        tags.insert(name.to_lowercase());
    }
    tags
}

fn is_ordinary_word(name: &str) -> bool {
    ORDINARY_WORDS.split(' ').any(|word| word.eq_ignore_ascii_case(name))
}
