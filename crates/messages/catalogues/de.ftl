### German. Model-translated from en.ftl, and not reviewed by a translator.

## The language, and how it writes numbers and dates. The group separator is a comma, a full stop, an apostrophe or a space.

language-name = Deutsch
translation-note = Die festen Texte hat ein Sprachmodell übersetzt. Titel und zitierte Texte bleiben im Original.
group-separator = {"."}
decimal-separator = ,
date = { $day }.{ $month }.{ $year }
date-time = { $date }, { $time } { $zone }
labelled = { $label }: { $text }
and-more = und { $count } weitere
exercise = ÜBUNG
exercise-note = ÜBUNG: Dies ist kein echter Vorfall.

## Why an object concerns a constituent

reason-victim = { $value } ist als Opfer gemeldet
reason-listed = { $value } ist als Indikator gelistet
reason-affected = { $value } ist betroffen
reason-under-investigation = { $value } wird noch untersucht
reason-uncertain = { $value } ist möglicherweise betroffen
reason-registered = { $text } (registriert: { $asset })
reason-exploited = { $id } (ausgenutzt)
reason-sector = Sie nennt Ihren Sektor: { $sector }.
doubt-model = nur einige Modelle dieses Namens sind betroffen, registrieren Sie daher die Bestellnummer
doubt-fix = der Sicherheitshinweis nennt auch eine Korrektur, die diese Version enthalten könnte
doubt-update = der Sicherheitshinweis nennt nur die Korrektur, prüfen Sie daher, ob sie installiert ist
doubt-version = die Versionen lassen sich nicht vergleichen
doubt-bound = der Sicherheitshinweis nennt nur die erste oder letzte betroffene Version
doubt-platform = gilt nur, wenn die betroffene Komponente auf dem registrierten Produkt installiert ist
doubt-name = der registrierte Name ist nur ein Teil des Produktnamens
doubt-series = der Sicherheitshinweis nennt eine Baureihe, zu der das registrierte Produkt gehören könnte
doubt-title = nur der Titel des Sicherheitshinweises nennt das registrierte Produkt
doubt-no-status = der Sicherheitshinweis nennt für dieses Produkt keinen Status
doubt-listed = die Liste der ausgenutzten Schwachstellen nennt keine Versionen, prüfen Sie daher den Sicherheitshinweis des Herstellers
doubt-reported = der Bericht nennt eine ausgenutzte Schwachstelle dieses Produkts, prüfen Sie daher den Sicherheitshinweis des Herstellers
fix-mitigation = Gegenmaßnahme
fix-no-fix-planned = keine Korrektur geplant
fix-none-available = keine Korrektur verfügbar
fix-vendor-fix = Korrektur des Herstellers
fix-workaround = Behelfslösung

## What to do

what-to-do = Was zu tun ist
action-victim = Untersuchen Sie das als Opfer gemeldete System. Ist es kompromittiert, isolieren Sie es und informieren Sie den Betreiber des Hubs.
action-listed = Prüfen Sie, ob das gelistete System kompromittiert ist oder missbraucht wird. Ist der Eintrag falsch, informieren Sie den Betreiber des Hubs.
action-affected = Setzen Sie die Korrektur oder Gegenmaßnahme des Herstellers um, und suchen Sie nach Anzeichen einer Kompromittierung.
action-uncertain = Prüfen Sie im Sicherheitshinweis des Herstellers, ob Ihre Version betroffen ist.
action-warning = Prüfen Sie Ihre Systeme auf das, was die Warnung beschreibt, und melden Sie Funde dem Betreiber des Hubs.

## A constituent's page

page-title = Was { $organisation } betrifft
page-hub = Vom Hub { $hub }
page-assets = Ihre registrierten Netze, Domains und Produkte ({ $count })
page-assets-note = Der Betreiber des Hubs ändert sie.
page-no-assets = Für Ihre Organisation sind keine Netze, Domains oder Produkte registriert. Senden Sie diese an den Betreiber des Hubs.
page-nothing = Nichts, was Sie lesen dürfen, passt zu Ihren Netzen, Domains und Produkten.
page-warnings = Offene Warnungen
page-infections = Infektionen und Meldungen zu Ihren Systemen
page-advisories = Sicherheitshinweise zu Ihren Produkten
page-warning = Warnung
page-entry = Bericht oder Sicherheitshinweis
page-related = Zugehörige Berichte und Sicherheitshinweise
page-cleared = Entwarnung
page-untitled = Ohne Titel
page-received = empfangen am { $time }
page-from = von { $hub }
page-exploited = Wird ausgenutzt.
page-more-reasons = Die CSV-Datei enthält alle { $count } Treffer.
page-indicators = Indikatoren ({ $count })
page-no-indicators = Es gibt keine Indikatoren, die Sie lesen dürfen.
page-indicator-value = Wert
page-indicator-type = Typ
page-indicator-use = Verwendung
page-indicator-detect = Erkennung
page-indicator-context = Nur Kontext
page-known-exploited = Bekannte ausgenutzte Schwachstellen
page-known-exploited-note = Die Listen nennen keine Versionen. Ob Ihre betroffen ist, steht im Sicherheitshinweis des Herstellers.
page-older-exploited = Vor mehr als { $days } Tagen gelistet ({ $count })
page-older = Ältere Einträge
page-back = Zurück zur Übersicht
page-csv = Die letzten 30 Tage als CSV
page-not-found = Diesen Eintrag gibt es nicht, oder Sie dürfen ihn nicht lesen.

## Mails to constituents

mail-exploited = Eine Schwachstelle in einem Ihrer Produkte wird ausgenutzt
mail-reports =
    { $count ->
        [one] Ein Bericht betrifft Ihre Organisation
       *[other] { $count } Berichte betreffen Ihre Organisation
    }
mail-withheld-entry = { $entry }: Dieser Kanal überträgt den Inhalt nicht
mail-withheld = Der Inhalt ist { $tlp } und wird über diesen Kanal nicht übertragen.
mail-details = Alle Einzelheiten stehen auf dem Hub unter { $url }/feeds/mine/page, maschinenlesbar unter { $url }/feeds/mine. Verwenden Sie Ihren API-Schlüssel.
mail-warning = Eine Warnung betrifft Ihre Organisation
mail-warning-facts = Schweregrad: { $severity }. Empfangen: { $time }.
mail-warning-details = Die Warnung und ihre Indikatoren stehen auf dem Hub unter { $path }. Verwenden Sie Ihren API-Schlüssel.

## The situation report: headings

report-heading = Lagebericht
report-period = { $first } bis { $last }
report-title = Lagebericht, { $period }
report-author = Nationaler Cyber-Hub: { $country }
report-key-points = Kernpunkte
report-automatic = { $heading } (automatisch)
report-chosen = automatisch ausgewählt
report-suggested = automatisch vorgeschlagen
report-affected = Wer betroffen ist
report-further-points = Weitere Kernpunkte
report-further-actions = Weitere Maßnahmen
report-assessment = Bewertung
report-brief = In Kürze
report-warnings = Offene Warnungen
report-objects-reported = Gemeldete Objekte
report-objects = Objekte
report-indicators = Indikatoren
report-campaigns-figure = Grenzüberschreitende Kampagnen
report-campaigns = Grenzüberschreitende Kampagnen
report-selected = Ausgewählte Berichte
report-vulnerabilities = Ausgenutzte Schwachstellen
report-newly-exploited = Neu in den öffentlichen Katalogen
report-bursts = Häufungen
report-daily = Objekte pro Tag
report-sectors = Sektoren
report-countries = Länder
report-overlaps = Werte, die mehrere Länder melden
report-withdrawals = Rücknahmen
report-about = Über diesen Bericht
report-column-severity = Schwere
report-column-warning = Warnung
report-column-report = Bericht oder Sicherheitshinweis
report-column-name = Name
report-column-reporters = Gemeldet von
report-column-vulnerability = Schwachstelle
report-column-burst = Ungewöhnliche Aktivität
report-column-usual = Üblich
report-column-sector = Sektor
report-column-country = Land
report-column-change = Änderung
report-column-values = Werte
report-column-object = Objekt
report-column-reason = Grund

## The situation report: empty sections and remarks

report-none = Keine.
report-no-key-points = In dem, was dieser Bericht verwenden darf, fällt im Zeitraum nichts auf.
report-no-sectors = Kein Sektor wird genannt.
report-no-actions = Dieser Bericht empfiehlt keine Maßnahme.
report-no-campaigns = Kein Akteur, keine Schadsoftware und keine Kampagne wird von unabhängigen Quellen in mehreren Ländern genannt.
report-no-vulnerabilities = Kein Objekt dieses Zeitraums nennt eine Schwachstelle, die bekanntermaßen ausgenutzt wird.
report-no-catalogue = Nicht bekannt: Dieser Hub hat keinen Katalog ausgenutzter Schwachstellen.
report-no-data = Keine Daten für diesen Zeitraum.
report-no-overlaps = Keine, abgesehen von harmlosen Werten und Kopien einer Quelle.
report-no-bursts = Kein Sektor, keine Quelle und kein Format hatte ungewöhnlich viele Objekte.
report-little-history =
    { $count ->
        [one] Der Verlauf ist zu kurz, um Häufungen zu finden: { $count } frühere Woche von { $needed } nötigen.
       *[other] Der Verlauf ist zu kurz, um Häufungen zu finden: { $count } frühere Wochen von { $needed } nötigen.
    }
report-more = Und { $count } weitere.
report-more-overlaps = Weitere Gruppen von Objekten mit gemeinsamen Werten, die harmlos oder Kopien sein können: { $count }.
report-compared = { $change } gegenüber dem vorigen Zeitraum
report-list-older = Ältere Berichte auflisten
report-daily-label = Objekte pro Tag, höchstens { $count }
report-highest = Höchstwert: { $count }
report-week-to = Woche bis { $day }
report-withdrawn = Von ihren Eigentümern zurückgenommene Objekte:
report-untitled = Titel nicht angezeigt
report-unnamed = Nicht genannt
report-received = empfangen am { $day }
report-values-left-out = Es gab zu viele Werte für den Vergleich, daher fehlen einige Werte vom { $day } oder früher.
report-stale-catalogue = Die neueste Liste ausgenutzter Schwachstellen stammt vom { $day }. Auch eine Schwachstelle, die nicht als ausgenutzt erscheint, kann es daher sein.

## The situation report: who is affected

report-concerned = Betroffene Einrichtungen: { $count } von { $all } mit registrierten Produkten oder Netzen.
report-concerned-unknown = Die Zahl der betroffenen Einrichtungen ist nicht bekannt: Keine hat Produkte oder Netze registriert.
report-in-sectors =
    { $count ->
        [one] Zu den genannten Sektoren gehört { $count } Einrichtung.
       *[other] Zu den genannten Sektoren gehören { $count } Einrichtungen.
    }
report-constituent-count =
    { $count ->
        [one] { $count } Einrichtung
       *[other] { $count } Einrichtungen
    }
report-warning-count =
    { $count ->
        [one] { $count } offene Warnung
       *[other] { $count } offene Warnungen
    }
report-object-count =
    { $count ->
        [one] { $count } Objekt
       *[other] { $count } Objekte
    }
report-a-key-point = ein Kernpunkt
report-concerns = Betrifft { $whom }
report-sector = Sektor { $name }
report-named-in = Nennungen: { $mentions }
report-sectors-named = Genannte Sektoren: { $sectors }.

## The situation report: entries, and the actions that follow from them

report-warning-detail = Offene Warnung, Schweregrad { $severity }
report-pass-on = Geben Sie die Warnung „{ $title }“ weiter.
report-pass-on-to = Geben Sie die Warnung „{ $title }“ weiter (betroffen: { $affected }).
report-ask-constituents =
    { $count ->
        [one] Bitten Sie die betroffene Einrichtung, ihre Systeme anhand von „{ $title }“ zu prüfen.
       *[other] Bitten Sie die { $count } betroffenen Einrichtungen, ihre Systeme anhand von „{ $title }“ zu prüfen.
    }
report-campaign-actor = Der Akteur { $name } wird in { $count } Ländern gemeldet
report-campaign-malware = Die Schadsoftware { $name } wird in { $count } Ländern gemeldet
report-campaign-campaign = Die Kampagne { $name } wird in { $count } Ländern gemeldet
report-campaign-with = Zusammen mit { $names }
report-search-logs = Durchsuchen Sie Ihre Protokolle nach den Indikatoren von { $name }.
report-overlap =
    { $count ->
        [one] { $countries } Länder melden denselben Wert
       *[other] { $countries } Länder melden dieselben { $count } Werte
    }
report-sources =
    { $count ->
        [1] eine Quelle
        [2] zwei Quellen
        [3] drei Quellen
       *[other] { $count } Quellen
    }
report-sources-held =
    { $count ->
        [2] { $sources }, bei zwei Hubs
        [3] { $sources }, bei drei Hubs
       *[other] { $sources }, bei { $count } Hubs
    }
report-named-by = Genannt in „{ $title }“
report-named-by-several =
    { $count ->
        [one] Genannt in „{ $title }“ und { $count } weiteren Objekt
       *[other] Genannt in „{ $title }“ und { $count } weiteren Objekten
    }
report-vulnerability-in = { $cve } in { $product }
report-exploited = { $vulnerability } wird nachweislich ausgenutzt
report-exploited-by-ransomware = { $vulnerability } wird nachweislich ausgenutzt, auch von Ransomware
report-apply-fix = Setzen Sie die Korrektur oder Gegenmaßnahme des Herstellers für { $vulnerability } um, und suchen Sie nach Anzeichen einer Kompromittierung.
report-exploited-since = Seit { $day } als ausgenutzt gelistet
report-listed-since = gelistet seit { $day }
report-ransomware = von Ransomware genutzt
report-burst-source = Herkunft: { $name }
report-burst-format = { $name }-Objekte
report-burst = { $label }: ungewöhnlich viele Meldungen
report-burst-detail = { $count } in der Woche bis { $day }, üblich sind { $usual }

## The situation report: in brief

report-brief-no-objects = Im Zeitraum wurde kein Objekt gemeldet, das dieser Bericht verwenden darf.
report-brief-objects = Im Zeitraum gemeldet: { $objects }.
report-brief-objects-compared =
    { $count ->
        [one] Im Zeitraum gemeldet: { $objects } ({ $change } gegenüber dem Vortag).
       *[other] Im Zeitraum gemeldet: { $objects } ({ $change } gegenüber den { $count } Tagen davor).
    }
report-brief-older =
    { $count ->
        [one] Hinzugekommen, aber nicht gezählt: { $count } älterer Bericht.
       *[other] Hinzugekommen, aber nicht gezählt: { $count } ältere Berichte.
    }
report-brief-no-warnings = Keine Warnung, die dieser Bericht verwenden darf, ist offen.
report-brief-warnings =
    { $count ->
        [one] { $count } Warnung ist offen; der höchste Schweregrad ist { $severity }.
       *[other] { $count } Warnungen sind offen; der höchste Schweregrad ist { $severity }.
    }
report-brief-sector =
    { $count ->
        [one] Am häufigsten genannt wird der Sektor { $sector }, in { $count } Objekt.
       *[other] Am häufigsten genannt wird der Sektor { $sector }, in { $count } Objekten.
    }
report-brief-burst = Eine Häufung fällt auf. { $label }: { $count } in einer Woche, üblich sind { $usual }.
report-brief-campaign = { $sources } unabhängige Quellen in { $count } Ländern melden { $name }.

## The situation report: its label, and what it draws on

report-handling-clear = Darf ohne Einschränkung weitergegeben werden.
report-handling-green = Darf innerhalb der Gemeinschaft weitergegeben, aber nicht veröffentlicht werden.
report-handling-amber = Nur für Ihre Organisation und deren Kunden, soweit sie davon Kenntnis haben müssen.
report-handling-strict = Nur für Ihre Organisation, soweit sie davon Kenntnis haben muss.
report-about-objects = Ein Objekt ist ein Bericht, ein Sicherheitshinweis, eine Warnung oder eine Liste, die ein Hub geteilt hat. Es zählt am Datum seines Verfassers in UTC oder, wenn dieses fehlt, bei seinem Eingang bei { $hub }. Kataloge zählen nicht. Die Zahlen zeigen, was geteilt wurde, nicht wie viele Angriffe stattfanden.
report-about-bursts = Eine Häufung ist eine Woche mit mindestens fünf Objekten und einer Wahrscheinlichkeit unter 1 %, gemessen an den früheren Wochen.
report-about-shared = Der Bericht verwendet nur Objekte, die jeder Hub erhalten hat.
report-about-own = Der Bericht verwendet, was seine Leser sehen dürfen.
report-about-left-out = Übungen, Informationen nur für benannte Empfänger und Kennungen Betroffener sind ausgelassen.
report-label-origin = Die Einstufung { $tlp } beruht auf Folgendem: { $parts }.
report-label-limited = { $parts }. Papier kann weder eine Sperrfrist noch eine Empfängerliste durchsetzen, daher erhöhen diese die Einstufung
report-label-heading = Warum er { $tlp } ist
report-label-parts = Das beruht auf Folgendem: { $parts }.
report-label-leave-out = Um das auszulassen, ergänzen Sie { $option }.
report-pap = Erlaubte Handlungen: { $pap }.
report-part-assessment = die Bewertung
report-part-draft = die Texte der Analyse
report-part-warnings = offene Warnungen
report-part-pinned = angeheftete Objekte
report-part-commented = kommentierte Objekte
report-part-period = Objekte des Zeitraums
report-part-older = hinzugekommene ältere Berichte
report-part-earlier = Objekte der früheren Wochen, mit denen die Zahlen verglichen werden
report-part-withdrawals = zurückgenommene Objekte
report-part-concerned = Objekte, die Einrichtungen betreffen

## Vocabularies

severity-low = niedrig
severity-medium = mittel
severity-high = hoch
severity-critical = kritisch
topic-actor = Akteur
topic-malware = Schadsoftware
topic-campaign = Kampagne
condition-purpose = Zweck
condition-lawful-basis = Rechtsgrundlage
condition-licence = Lizenz
condition-destroy-by = Zu vernichten bis
withdrawal-error = Fehler
withdrawal-personal-data = Personenbezogene Daten
withdrawal-source-protection = Quellenschutz
withdrawal-legal-order = Rechtliche Anordnung
withdrawal-unknown = Unbekannt
sector-energy = Energie
sector-transport = Verkehr
sector-banking = Bankwesen
sector-financial-market = Finanzmarkt
sector-health = Gesundheitswesen
sector-drinking-water = Trinkwasser
sector-waste-water = Abwasser
sector-digital-infrastructure = Digitale Infrastruktur
sector-ict-services = IKT-Dienste
sector-public-administration = Öffentliche Verwaltung
sector-space = Weltraum
sector-postal = Post- und Kurierdienste
sector-waste = Abfallbewirtschaftung
sector-chemicals = Chemie
sector-food = Lebensmittel
sector-manufacturing = Verarbeitendes Gewerbe
sector-digital-providers = Anbieter digitaler Dienste
sector-research = Forschung
sector-undersea = Unterseeinfrastruktur

## Countries, by their code in ISO 3166

country-AL = Albanien
country-AT = Österreich
country-AU = Australien
country-BA = Bosnien und Herzegowina
country-BE = Belgien
country-BG = Bulgarien
country-CH = Schweiz
country-CR = Costa Rica
country-CY = Zypern
country-CZ = Tschechien
country-DE = Deutschland
country-DK = Dänemark
country-EE = Estland
country-ES = Spanien
country-ET = Äthiopien
country-FI = Finnland
country-FR = Frankreich
country-GB = Vereinigtes Königreich
country-GE = Georgien
country-GR = Griechenland
country-HR = Kroatien
country-HU = Ungarn
country-IE = Irland
country-IR = Iran
country-IS = Island
country-IT = Italien
country-LA = Laos
country-LI = Liechtenstein
country-LT = Litauen
country-LU = Luxemburg
country-LV = Lettland
country-MA = Marokko
country-MD = Moldau
country-ME = Montenegro
country-MK = Nordmazedonien
country-ML = Mali
country-MT = Malta
country-NE = Niger
country-NL = Niederlande
country-NO = Norwegen
country-PL = Polen
country-PT = Portugal
country-RO = Rumänien
country-RS = Serbien
country-RU = Russland
country-SE = Schweden
country-SI = Slowenien
country-SK = Slowakei
country-SL = Sierra Leone
country-SV = El Salvador
country-TR = Türkei
country-UA = Ukraine
