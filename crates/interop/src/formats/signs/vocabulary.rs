//! The words that restriction hints are made of. Case and accents do not matter.
//!
//! Lists start with English, followed by the other EU languages ordered by code. A word shared by several appears once.
//!
//! After [`normalise_accents_and_lookalikes`], every character outside ASCII is a letter, so words can be found byte by
//! byte.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::LazyLock;

use cresset_protocol::object::marking::Tlp;
use unicode_normalization::char::{decompose_compatible, is_combining_mark};

use crate::values::labelling::{fold_look_alike, is_invisible};

/// A word or phrase that can begin a restriction hint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HintKeyword {
    Tlp,
    Pap,
    /// `TLP` or `PAP` and a colour in one word.
    Joined,
    Colour(Tlp),
    /// A request such as "do not share", with its equivalent TLP.
    Request(Tlp),
    /// A document stamp such as "confidential", with its equivalent TLP.
    Stamp(Tlp),
    /// A common word such as "internal", which is a stamp only on its own.
    WeakStamp(Tlp),
    /// The name of a field about handling.
    Handling,
    Victim,
}

#[rustfmt::skip] // A table.
const TERMS: [(HintKeyword, &str); 16] = [
    (HintKeyword::Tlp, "tlp, tlp2, tlpv2, tlp20, t1p, tlplevel, tlplabel, tlpmarking, tlpstufe, traffic light protocol, \
        trafficlightprotocol, ampelprotokoll"),
    (HintKeyword::Pap, "pap, permissible actions protocol"),
    (HintKeyword::Joined, "tlpred, tlpamber, tlpamberstrict, tlpgreen, tlpclear, tlpwhite, papred, papamber"),
    (HintKeyword::Colour(Tlp::Red), "red, червен, червено, червена, červená, červený, červené, rød, rødt, rot, κόκκινο, rojo, roja, \
        punane, punainen, rouge, dearg, crveno, crvena, crveni, piros, vörös, rosso, rossa, raudona, raudonas, sarkans, \
        sarkana, aħmar, rood, czerwony, czerwona, czerwone, vermelho, vermelha, roșu, roșie, rdeča, rdeče, rdeč, röd, rött"),
    (HintKeyword::Colour(Tlp::AmberStrict), "amberstrict"),
    (HintKeyword::Colour(Tlp::Amber), "amber, yellow, orange, жълт, жълто, оранжево, кехлибарено, žlutá, oranžová, jantarová, gul, \
        gult, gelb, bernstein, κίτρινο, πορτοκαλί, ámbar, amarillo, naranja, kollane, oranž, keltainen, oranssi, ambre, jaune, \
        ómra, buí, žuto, žuta, narančasto, sárga, borostyán, narancs, ambra, giallo, arancione, geltona, gintarinė, oranžinė, \
        dzeltens, oranžs, isfar, oranġjo, geel, oranje, żółty, bursztynowy, pomarańczowy, amarelo, laranja, galben, \
        portocaliu, chihlimbar, žltá, rumena, rumeno, oranžna"),
    (HintKeyword::Colour(Tlp::Green), "green, зелен, зелено, zelená, zelený, grøn, grün, gruen, πράσινο, verde, roheline, vihreä, \
        vert, glas, zeleno, zöld, žalia, zaļš, aħdar, groen, zielony"),
    (HintKeyword::Colour(Tlp::Clear), "clear, white, бял, бяло, bílá, hvid, weiß, λευκό, blanco, valge, valkoinen, blanc, bán, \
        bijelo, fehér, bianco, balta, balts, abjad, wit, biały, branco, alb, biela, bela, vit"),
    (HintKeyword::Request(Tlp::Amber), "do not share, don't share, dont share, do not forward, don't forward, do not distribute, \
        don't distribute, do not redistribute, do not disclose, do not disseminate, do not circulate, do not pass on, \
        do not release, never share, no sharing, no forwarding, no further distribution, no further sharing, \
        no further dissemination, keep confidential, keep this confidential, keep internal, keep this internal, \
        treat as confidential, treat this as confidential, treat confidentially, vertraulich behandeln, \
        vertraulich zu behandeln, \
        не споделяйте, не разпространявайте, да не се разпространява, да не се споделя, nesdílet, nesdílejte, nešířit, \
        nešiřte, nepřeposílat, må ikke deles, må ikke videresendes, må ikke videregives, del ikke, nicht weitergeben, \
        nicht weiterleiten, nicht teilen, nicht verbreiten, nicht verteilen, keine Weitergabe, Weitergabe verboten, \
        Weitergabe untersagt, nicht weitergegeben werden, nicht weitergeleitet werden, nicht geteilt werden, \
        μην κοινοποιείτε, να μην κοινοποιηθεί, μην διανέμετε, μην προωθείτε, no compartir, no distribuir, no difundir, \
        no reenviar, no divulgar, prohibida su difusión, mitte jagada, mitte levitada, mitte edastada, ära jaga, älä jaa, \
        ei saa jakaa, ei saa levittää, älä välitä, ne pas partager, ne pas diffuser, ne pas transférer, ne pas divulguer, \
        ne pas distribuer, ne pas transmettre, diffusion interdite, ná roinn, ná scaip, ne dijeliti, ne dijelite, \
        ne prosljeđivati, ne distribuirati, ne ossza meg, ne továbbítsa, nem osztható meg, nem továbbítható, \
        nem terjeszthető, non condividere, non divulgare, non distribuire, non inoltrare, non diffondere, neplatinti, \
        nesidalinti, nesidalykite, neizplatīt, nekopīgot, nepārsūtīt, taqsamx, tqassamx, tixxerjax, niet delen, \
        niet verspreiden, niet doorsturen, niet verder verspreiden, nie udostępniać, nie udostępniaj, nie rozpowszechniać, \
        nie przekazywać, não partilhar, não compartilhar, não compartilhe, não divulgar, não distribuir, nu distribuiți, \
        nu partajați, a nu se distribui, a nu se divulga, nezdieľať, nezdieľajte, ne delite, ne deliti, ne posredujte, \
        ne razširjajte, dela inte, får inte delas, får ej delas, får inte spridas, får ej spridas, sprid inte"),
    (HintKeyword::Request(Tlp::Green), "do not publish, nicht veröffentlichen, ne pas publier, no publicar, non pubblicare, \
        niet publiceren, nie publikować, não publicar"),
    (HintKeyword::Stamp(Tlp::Green), "not for publication, not for public release, not for public distribution, \
        not for public disclosure, nicht öffentlich, nicht zur Veröffentlichung"),
    (HintKeyword::Stamp(Tlp::Amber), "confidential, in confidence, contains confidential information, internal only, \
        internal use only, for internal use, for internal use only, internal distribution only, for official use only, \
        official use only, fouo, official sensitive, eyes only, for your eyes only, named recipients only, not for sharing, \
        recipients only, own organisation only, own organization only, national use only, \
        not for distribution, not for redistribution, not for further distribution, not for external distribution, \
        not for external use, not for disclosure, not for dissemination, not for release, not to be shared, \
        not to be distributed, not to be forwarded, not to be disclosed, not be shared, not be distributed, \
        not be forwarded, not be disclosed, not be redistributed, restricted distribution, under nda, under embargo, \
        поверително, конфиденциално, само за вътрешно ползване, důvěrné, důvěrný, pouze pro interní použití, \
        pouze pro vnitřní potřebu, fortroligt, fortrolig, kun til intern brug, vertraulich, nur intern, \
        nur für den internen Gebrauch, nur zum internen Gebrauch, nur zur internen Verwendung, nicht zur Weitergabe, \
        εμπιστευτικό, μόνο για εσωτερική χρήση, confidencial, uso interno, solo para uso interno, solo uso interno, \
        konfidentsiaalne, ainult sisekasutuseks, luottamuksellinen, vain sisäiseen käyttöön, confidentiel, confidentielle, \
        usage interne, usage interne uniquement, réservé à un usage interne, faoi rún, rúnda, úsáid inmheánach amháin, \
        povjerljivo, samo za internu uporabu, samo za internu upotrebu, bizalmas, csak belső használatra, \
        belső használatra, confidenziale, riservato, solo per uso interno, konfidencialu, tik vidiniam naudojimui, \
        konfidenciāli, tikai iekšējai lietošanai, kunfidenzjali, għall-użu intern biss, vertrouwelijk, \
        alleen voor intern gebruik, uitsluitend voor intern gebruik, poufne, poufny, do użytku wewnętrznego, \
        tylko do użytku wewnętrznego, apenas para uso interno, doar pentru uz intern, uz intern, dôverné, \
        len na interné použitie, zaupno, samo za interno uporabo, konfidentiellt, konfidentiell, endast för internt bruk"),
    // National equivalents of the EU's classification levels.
    (HintKeyword::Stamp(Tlp::Red), "top secret, noforn, eu restricted, restreint ue, eu confidential, nato restricted, \
        за служебно ползване, строго секретно, vyhrazené, přísně tajné, til tjenestebrug, yderst hemmeligt, vs nfd, \
        Verschlusssache, nur für den Dienstgebrauch, streng geheim, περιορισμένης χρήσης, άκρως απόρρητο, \
        difusión limitada, asutusesiseseks kasutamiseks, täiesti salajane, käyttö rajoitettu, salassa pidettävä, \
        diffusion restreinte, vrlo tajno, korlátozott terjesztésű, szigorúan titkos, riservatissimo, segretissimo, \
        riboto naudojimo, visiškai slaptai, dienesta vajadzībām, departementaal vertrouwelijk, dep vertrouwelijk, \
        staatsgeheim, stg geheim, stg confidentieel, beperkte verspreiding, zastrzeżone, ściśle tajne, muito secreto, \
        secret de serviciu, strict secret, vyhradené, prísne tajné, strogo tajno, begränsat hemlig"),
    (HintKeyword::WeakStamp(Tlp::Amber), "internal, restricted, secret, classified, sensitive, private, intern, interne, interno, \
        секретно, tajné, hemmeligt, geheim, eingeschränkt, απόρρητο, secreto, reservado, piiratud, salajane, salainen, \
        restreint, srianta, ograničeno, tajno, titkos, segreto, slaptai, slepeni, ristrett, sigriet, hemlig"),
    (HintKeyword::Handling, "sharing, share, shareable, sharable, distribution, dissemination, classification, marking, markings, \
        handling, sensitivity, confidentiality, restriction, restrictions, releasability, disclosure, visibility, \
        споделяне, разпространение, класификация, поверителност, sdílení, distribuce, klasifikace, důvěrnost, deling, \
        klassifikation, fortrolighed, Weitergabe, Freigabe, Verteilung, Einstufung, Klassifizierung, Vertraulichkeit, \
        Kennzeichnung, Ampel, κοινοποίηση, διανομή, διαβάθμιση, difusión, distribución, clasificación, confidencialidad, \
        jagamine, levitamine, salastatus, jakelu, jakaminen, luokitus, luokittelu, partage, diffusion, confidentialité, \
        marquage, comhroinnt, aicmiú, dijeljenje, distribucija, klasifikacija, povjerljivost, megosztás, terjesztés, \
        minősítés, besorolás, condivisione, distribuzione, classificazione, riservatezza, dalijimasis, platinimas, \
        kopīgošana, izplatīšana, kondiviżjoni, klassifikazzjoni, delen, verspreiding, classificatie, rubricering, \
        vertrouwelijkheid, udostępnianie, dystrybucja, klasyfikacja, klauzula, poufność, partilha, distribuição, \
        classificação, partajare, distribuire, clasificare, zdieľanie, klasifikácia, deljenje, zaupnost, delning, \
        spridning, klassificering, sekretess"),
    (HintKeyword::Victim, "victim, victims, жертва, жертви, пострадал, пострадали, oběť, oběti, poškozený, offer, ofre, Opfer, \
        Opferliste, Betroffene, Betroffener, Betroffenen, betroffenes, Geschädigte, Geschädigter, θύμα, θύματα, víctima, \
        víctimas, afectado, afectados, ohver, ohvrid, ohvri, kannatanu, uhri, uhrit, uhrin, victime, victimes, íospartach, \
        íospartaigh, žrtva, žrtve, áldozat, áldozatok, sértett, vittima, vittime, auka, aukos, nukentėjusysis, upuris, \
        upuri, cietušais, cietušie, vittma, vittmi, slachtoffer, slachtoffers, getroffene, getroffenen, ofiara, ofiary, \
        poszkodowany, poszkodowani, vítima, vítimas, victimei, obeť, obete, drabbade, drabbad, brottsoffer"),
];

/// Classes of context words that affect how a nearby term is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContextWord {
    /// Occurs between `TLP` and its colour, or ends a field name: "level".
    Filler,
    /// Refers to the current text: "this", "following".
    This,
    Document,
    /// Names a part of a document: "section", "rule".
    Part,
    /// Links a subject to its label: "is", "marked".
    Link,
    /// Negates the label that directly follows: "not".
    Denial,
    /// Shows that a later label in the clause is only being discussed: "explains", "if".
    Discussion,
    /// Shows that the preceding label is being defined: "means".
    Means,
    Modal,
    /// Typical of the definition of a label.
    Definition,
    Conjunction,
    /// May precede "confidential" or "do not share": "strictly", "please".
    Lead,
    /// May follow "confidential" or "do not share": "outside", "further".
    Continuation,
    /// Weakens a preceding "do not share" to TLP:GREEN: "publicly".
    Public,
    /// Names a victim if only `Subject` words accompany it: "affected".
    Target,
    /// A victim's asset or kind: "host", "customer".
    Subject,
    /// Makes a preceding `red` part of a name: "team", "hat".
    Name,
    Yes,
    No,
    /// A field without a value.
    Nothing,
    /// What an attacker sends or shows.
    Lure,
    /// Attributes a `Medium` to the attacker: "fake".
    Fake,
    /// A carrier of text: "page", "mail".
    Medium,
    /// Names the text of a page or mail: "title", "banner".
    Wording,
    MailSubject,
    Says,
    Your,
    /// A kind of victim, which identifies nobody.
    Generic,
    /// Shows that a request or stamp is not about the current text: "do not share code".
    Unrelated,
}

#[rustfmt::skip] // A table.
const CUES: [(ContextWord, &str); 29] = [
    (ContextWord::Filler, "1 2 0 v1 v2 is level label labels marking markings classification class colour color code value status \
        tag name rating protocol policy b strong span td th ниво úroveň stupeň niveau Stufe Einstufung Farbe Kennzeichnung \
        επίπεδο nivel tase taso couleur leibhéal razina oznaka szint livello lygis līmenis livell poziom raven stopnja nivå"),
    (ContextWord::This, "this these it following below above present entire whole all everything този тази tento tato dette denne \
        dies dieses dieser diese folgende alles αυτό παρόν este esta presente käesolev see tämä ce cet cette ces ceci seo \
        ovaj ovo ez jelen questo questa šis dan dit deze ten niniejszy acest această ta detta denna"),
    (ContextWord::Document, "document documents report advisory list file event events bundle feed batch message alert bulletin \
        email mail information data content contents indicators rules everything документ доклад dokument zpráva rapport \
        Bericht Liste Datei Meldung Inhalt Informationen έγγραφο documento informe lista aruanne asiakirja dokumentti \
        raportti fichier avis doiciméad cáipéis izvješće dokumentum jelentés rapporto dokumentas ataskaita dokuments \
        ziņojums lijst bestand raport relatório správa poročilo"),
    (ContextWord::Part, "note section paragraph part rule indicator attribute object value entry row line comment address domain ip \
        host hash sample finding details Abschnitt Regel Hinweis règle"),
    (ContextWord::Link, "is are be remains remain stays marked labelled labeled classified rated considered treated handled shared \
        provided released distributed as under at strictly highly here and its contains has been must should may shall to \
        е je er ist sind als unterliegt gilt streng darf είναι es está clasificado como on est sont classé marqué strictement \
        tá az a è classificato yra ir huwa jest ma é este är"),
    (ContextWord::Denial, "not no non never longer than about like without nicht kein keine pas"),
    (ContextWord::Discussion, "explain explains explained explaining define defines defined definition definitions meaning how \
        whether if when whenever such example formerly previously originally downgraded declassified reclassified \
        introduces introduced replaces renamed supports erklärt erläutert wenn falls explique lorsque explica spiega"),
    (ContextWord::Means, "means stands denotes indicates signifies replaces bedeutet signifie significa betekent oznacza znamená \
        betyder tarkoittaa"),
    (ContextWord::Modal, "must may should can cannot shall"),
    (ContextWord::Definition, "disclosure recipients recipient share shared sharing distributed distribution restricted limited \
        participants eyes community organization organisation public means Empfänger Weitergabe unbegrenzt destinataires \
        diffusion divulgation communauté destinatarios destinatari ontvangers odbiorców"),
    (ContextWord::Conjunction, "and or strict und oder et ou y o e en of"),
    (ContextWord::Lead, "please strictly highly company and is for must should may bitte streng merci de prière à strictement por \
        favor de estrictamente strettamente ad per strikt ściśle prosím proszę"),
    (ContextWord::Continuation, "outside beyond anywhere abroad onward further externally publicly with without or and to außerhalb ohne an hors sans en \
        fuera sin fuori senza buiten zonder poza bez dalej fora sem mimo utanför"),
    (ContextWord::Public, "public publicly community internet press online öffentlich publiquement"),
    (ContextWord::Target, "target targets targeted affected impacted attacked Ziel Ziele cible cibles objetivo objetivos bersaglio \
        doelwit alvo"),
    (ContextWord::Subject, "ip ips ipv4 ipv6 address addresses addr host hosts hostname hostnames domain domains fqdn network \
        networks asn server servers machine machines device devices asset assets org orgs organisation organisations \
        organization organizations company companies entity entities institution customer customers client clients \
        constituent constituents user users username account accounts email emails mailbox person name names list known \
        confirmed identified potential of the our extra x Adresse Adressen Kunde Kunden Unternehmen Systeme Liste der des \
        de la las los delle van"),
    (ContextWord::Name, "team teams teaming teamer hat canary cross flag flags"),
    (ContextWord::Yes, "true yes y 1 ja oui si"),
    (ContextWord::No, "false no never none forbidden prohibited nein non nee nie"),
    (ContextWord::Nothing, "n a na none null nil false unknown"),
    (ContextWord::Lure, "lure lures decoy bait Köder leurre señuelo esca przynęta"),
    (ContextWord::Fake, "fake phishing smishing spoofed scam ransom malspam gefälschte gefälschtes faux fausse falso falsa fałszywa"),
    (ContextWord::Medium, "page portal site website login window popup html sms mail email attachment note Seite"),
    (ContextWord::Wording, "title titled text body banner watermark theme Titel titre texte título tytuł"),
    (ContextWord::MailSubject, "subject subjects Betreff objet sujet asunto oggetto assunto onderwerp temat předmět predmet ämne emne \
        aihe tárgy subiect θέμα тема Seitentitel"),
    (ContextWord::Says, "says saying reads shows displays claims sagt zeigt affiche"),
    (ContextWord::Your, "your Ihr Ihre Ihren dein votre uw twój"),
    (ContextWord::Generic, "windows linux macos mac android ios iphone chrome outlook office mobile home online banking corporate \
        user users customers consumers employees gamers developers systems servers devices routers government financial \
        energy healthcare sector banks hospitals companies various multiple unknown and Nutzer Benutzer utilisateurs"),
    (ContextWord::Unrelated, "code infrastructure similarities password passwords credentials prawa práva"),
];

const WORD_BYTES_MAX: usize = 40;
/// Bytes between two words of a phrase.
const GAP_BYTES_MAX: usize = 3;

struct Dictionary {
    /// Maps a phrase's first word to its remaining words, longest phrase first.
    terms: HashMap<Vec<u8>, Vec<(Vec<String>, HintKeyword)>>,
    /// A filter on the [`hash_word_shape`] of first words, which lets most words skip the hash map lookup.
    shapes: Vec<bool>,
    cues: HashMap<Vec<u8>, Vec<ContextWord>>,
}

static DICTIONARY: LazyLock<Dictionary> = LazyLock::new(|| {
    let spelled =
        |text: &str| Vec::from_iter(split_words(&normalise_accents_and_lookalikes(text)).map(str::to_ascii_lowercase));
    let mut all = Dictionary { terms: HashMap::new(), shapes: vec![false; 1 << 16], cues: HashMap::new() };
    for (term, phrases) in TERMS {
        for mut phrase in phrases.split(',').map(spelled) {
            let first = phrase.remove(0).into_bytes();
            all.shapes.get_mut(hash_word_shape(&first)).into_iter().for_each(|is_known| *is_known = true);
            all.terms.entry(first).or_default().push((phrase, term));
        }
    }
    all.terms.values_mut().for_each(|phrases| phrases.sort_by_key(|(rest, _)| std::cmp::Reverse(rest.len())));
    for (cue, list) in CUES {
        spelled(list).into_iter().for_each(|word| all.cues.entry(word.into_bytes()).or_default().push(cue));
    }
    all
});

/// A 16-bit hash of a word's length and three of its bytes, in any case.
fn hash_word_shape(word: &[u8]) -> usize {
    let bytes = [word.first(), word.get(word.len() / 2), word.last()].map(|byte| byte.map_or(0, |byte| byte | 0x20));
    bytes.into_iter().fold(word.len(), |hash, byte| hash.wrapping_mul(41).wrapping_add(usize::from(byte))) & 0xffff
}

fn get_ignoring_case<'m, T>(map: &'m HashMap<Vec<u8>, T>, word: &[u8]) -> Option<&'m T> {
    let mut buffer = [0; WORD_BYTES_MAX];
    let lowercase = buffer.get_mut(..word.len())?;
    lowercase.copy_from_slice(word);
    lowercase.make_ascii_lowercase();
    map.get(&*lowercase)
}

/// The longest term that begins with this word of a folded text, and where it ends.
pub(super) fn find_term_at(text: &str, word: &Range<usize>) -> Option<(HintKeyword, usize)> {
    let dictionary = &*DICTIONARY;
    let first = text.as_bytes().get(word.clone())?;
    if dictionary.shapes.get(hash_word_shape(first)) != Some(&true) {
        return None;
    }

    get_ignoring_case(&dictionary.terms, first)?.iter().find_map(|(rest, term)| {
        let end = rest.iter().try_fold(word.end, |end, expected| {
            let reach = text.floor_char_boundary(end + GAP_BYTES_MAX + WORD_BYTES_MAX);
            let next = next_word(slice(text, 0..reach), end)?;
            let gap = slice(text, end..next.start);
            let is_joined = gap.len() <= GAP_BYTES_MAX && gap.chars().all(|c| c.is_whitespace() || "-_'".contains(c));
            (is_joined && slice(text, next.clone()).eq_ignore_ascii_case(expected)).then_some(next.end)
        })?;
        Some((*term, end))
    })
}

pub(super) fn find_keyword(word: &str) -> Option<HintKeyword> {
    find_term_at(word, &(0..word.len())).map(|(term, _)| term)
}

/// Whether a folded word belongs to the class `cue`.
pub(super) fn belongs_to_word_class(word: &str, cue: ContextWord) -> bool {
    get_ignoring_case(&DICTIONARY.cues, word.as_bytes()).is_some_and(|cues| cues.contains(&cue))
}

pub(super) fn belongs_to_any_word_class(word: &str, cues: &[ContextWord]) -> bool {
    cues.iter().any(|cue| belongs_to_word_class(word, *cue))
}

/// The colour that begins at a word, and where it ends.
pub(super) fn find_colour_at(text: &str, word: &Range<usize>) -> Option<(Tlp, usize)> {
    let (HintKeyword::Colour(colour), end) = find_term_at(text, word)? else { return None };
    let near = slice(text, 0..text.floor_char_boundary(end + GAP_BYTES_MAX + "strictly".len()));
    match next_word(near, end).filter(|next| slice(text, next.clone()).eq_ignore_ascii_case("strict")) {
        Some(strict) if colour == Tlp::Amber => Some((Tlp::AmberStrict, strict.end)),
        _ => Some((colour, end)),
    }
}

/// The last letter of the Latin, Greek and Cyrillic blocks.
const LETTER_MAX: char = '\u{52f}';

/// Removes accents and invisible characters and folds look-alikes. Line feeds and the case of ASCII letters stay.
pub(super) fn normalise_accents_and_lookalikes(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return Cow::Borrowed(text);
    }
    let mut folded = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            _ if c.is_ascii() => folded.push(c),
            _ if c.is_whitespace() => folded.push(' '),
            _ if is_invisible(c) => {}
            '‐'..='―' | '−' => folded.push('-'),
            '‘' | '’' => folded.push('\''),
            '“' | '”' | '„' | '«' | '»' => folded.push('"'),
            'ß' => folded.push_str("ss"),
            _ => decompose_compatible(c, |part| folded.extend(normalise_lookalike_letter(part))),
        }
    }
    Cow::Owned(folded)
}

fn normalise_lookalike_letter(c: char) -> Option<char> {
    if c.is_ascii() || is_combining_mark(c) {
        return c.is_ascii().then_some(c);
    }
    let folded = match c.to_lowercase().next()? {
        'ø' => 'o',
        'æ' => 'a',
        'đ' => 'd',
        'ħ' => 'h',
        'ς' => 'σ',
        small => fold_look_alike(small),
    };
    Some(match folded {
        _ if folded.is_ascii() && c.is_uppercase() => folded.to_ascii_uppercase(),
        _ if folded.is_ascii() || (folded.is_alphabetic() && folded <= LETTER_MAX) => folded,
        // Symbols and other scripts separate words.
        _ => '*',
    })
}

pub(super) const fn is_alphanumeric_or_non_ascii(c: char) -> bool {
    c.is_ascii_alphanumeric() || !c.is_ascii()
}

const fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii()
}

/// The first word at or after a position.
pub(super) fn next_word(text: &str, from: usize) -> Option<Range<usize>> {
    let bytes = text.as_bytes();
    let mut start = from + bytes.get(from..)?.iter().position(|byte| is_word_byte(*byte))?;
    // An escaped line break in source code, as in `\nTLP:RED`.
    if matches!(bytes.get(start.saturating_sub(1)..), Some([b'\\', b'n' | b'r' | b't', b'A'..=b'Z', ..])) {
        start += 1;
    }
    let length = bytes.get(start..)?.iter().take_while(|byte| is_word_byte(**byte)).count();
    Some(start..start + length)
}

pub(super) fn split_words(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.split(|c| !is_alphanumeric_or_non_ascii(c)).filter(|word| !word.is_empty())
}

pub(super) fn slice(text: &str, range: Range<usize>) -> &str {
    text.get(range).unwrap_or_default()
}

pub(super) fn is_in_capitals(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_uppercase()) && !text.contains(|c: char| c.is_ascii_lowercase())
}

/// Whether a text has something like a host name, an address, a mailbox or a hash.
pub(super) fn has_address_or_hash(text: &str) -> bool {
    const HASH_DIGITS_MIN: usize = 32;
    text.split(|c: char| !is_alphanumeric_or_non_ascii(c) && !".-@[]:".contains(c)).any(|token| {
        let token = token.trim_matches(|c| !is_alphanumeric_or_non_ascii(c));
        let is_dotted = token.contains(['.', '@']) && token.len() > "e.g.,".len();
        is_dotted
            || token.matches(':').count() > 1 && token.contains(|c: char| c.is_ascii_digit())
            || token.len() >= HASH_DIGITS_MIN && token.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}
