### English, the source of all other catalogues. A message that another catalogue lacks is taken from here.

## The language, and how it writes numbers and dates. The group separator is a comma, a full stop, an apostrophe or a space.

language-name = English
translation-note = {""}
group-separator = ,
decimal-separator = {"."}
date = { $year }-{ $month }-{ $day }
date-time = { $date } { $time } { $zone }
labelled = { $label }: { $text }
and-more = and { $count } more
exercise = EXERCISE
exercise-note = EXERCISE: this is not a real incident.

## Why an object concerns a constituent

reason-victim = { $value } is reported as a victim
reason-listed = { $value } is listed as an indicator
reason-affected = { $value } is affected
reason-under-investigation = { $value } is under investigation
reason-uncertain = { $value } may be affected
reason-registered = { $text } (registered: { $asset })
reason-exploited = { $id } (exploited)
reason-sector = It names your sector: { $sector }.
doubt-model = only some models of this name are affected, so register the order number
doubt-fix = the advisory also lists a fix that this version may have
doubt-update = the advisory lists only the fix, so check that it is installed
doubt-version = the versions cannot be compared
doubt-bound = the advisory gives only the first or last affected version
doubt-platform = applies only if the affected component is installed on the registered product
doubt-name = the registered name is only a part of the product's name
doubt-series = the advisory names a series to which the registered product may belong
doubt-title = only the title of the advisory names the registered product
doubt-no-status = the advisory gives no status for this product
doubt-listed = the list of exploited vulnerabilities gives no versions, so check the vendor's advisory
doubt-reported = the report names an exploited vulnerability of this product, so check the vendor's advisory
fix-mitigation = mitigation
fix-no-fix-planned = no fix planned
fix-none-available = none available
fix-vendor-fix = vendor fix
fix-workaround = workaround

## What to do

what-to-do = What to do
action-victim = Examine the system that is reported as a victim. If it is compromised, isolate it and tell the hub's operator.
action-listed = Check whether the listed system is compromised or abused. If the entry is wrong, tell the hub's operator.
action-affected = Apply the vendor's fix or mitigation, and look for signs of compromise.
action-uncertain = Check in the vendor's advisory whether your version is affected.
action-warning = Check your systems for what the warning describes, and report what you find to the hub's operator.

## A constituent's page

page-title = What concerns { $organisation }
page-hub = From the hub { $hub }
page-assets = Your registered networks, domains and products ({ $count })
page-assets-note = The hub's operator changes them.
page-no-assets = No networks, domains or products are registered for your organisation. Send them to the hub's operator.
page-nothing = Nothing that you may read matches your networks, domains and products.
page-warnings = Open warnings
page-infections = Infections and reports about your systems
page-advisories = Advisories for your products
page-warning = Warning
page-entry = Report or advisory
page-related = Related reports and advisories
page-cleared = All clear
page-untitled = Without a title
page-received = received { $time }
page-from = from { $hub }
page-exploited = Exploited.
page-more-reasons = The CSV file has all { $count } matches.
page-indicators = Indicators ({ $count })
page-no-indicators = It has no indicators that you may read.
page-indicator-value = Value
page-indicator-type = Type
page-indicator-use = Use
page-indicator-detect = Detection
page-indicator-context = Context only
page-known-exploited = Known exploited vulnerabilities
page-known-exploited-note = The lists give no versions. The vendor's advisory says whether yours is affected.
page-older-exploited = Listed more than { $days } days ago ({ $count })
page-older = Older entries
page-back = Back to the overview
page-csv = The last 30 days as CSV
page-not-found = There is no such entry, or you may not read it.

## Mails to constituents

mail-exploited = A vulnerability in one of your products is being exploited
mail-reports =
    { $count ->
        [one] A report concerns your organisation
       *[other] { $count } reports concern your organisation
    }
mail-withheld-entry = { $entry }: this channel does not carry its content
mail-withheld = The content is { $tlp }, which this channel does not carry.
mail-details = Full details are on the hub at { $url }/feeds/mine/page, and machine-readable at { $url }/feeds/mine. Use your API key.
mail-warning = A warning concerns your organisation
mail-warning-facts = Severity: { $severity }. Received: { $time }.
mail-warning-details = The warning and its indicators are on the hub at { $path }. Use your API key.

## The situation report: headings

report-heading = Situation report
report-period = { $first } to { $last }
report-title = Situation report, { $period }
report-author = National cyber hub of { $country }
report-key-points = Key points
report-automatic = { $heading } (automatic)
report-chosen = chosen automatically
report-suggested = suggested automatically
report-affected = Who is affected
report-further-points = Further key points
report-further-actions = Further actions
report-assessment = Assessment
report-brief = In brief
report-warnings = Open warnings
report-objects-reported = Objects reported
report-objects = Objects
report-indicators = Indicators
report-campaigns-figure = Campaigns across borders
report-campaigns = Campaigns that cross borders
report-selected = Selected reports
report-vulnerabilities = Exploited vulnerabilities
report-newly-exploited = New in the public catalogues
report-bursts = Bursts
report-daily = Objects per day
report-sectors = Sectors
report-countries = Countries
report-overlaps = Values that several countries report
report-withdrawals = Withdrawals
report-about = About this report
report-column-severity = Severity
report-column-warning = Warning
report-column-report = Report or advisory
report-column-name = Name
report-column-reporters = Reported by
report-column-vulnerability = Vulnerability
report-column-burst = Unusual activity
report-column-usual = Usual
report-column-sector = Sector
report-column-country = Country
report-column-change = Change
report-column-values = Values
report-column-object = Object
report-column-reason = Reason

## The situation report: empty sections and remarks

report-none = None.
report-no-key-points = Nothing that this report may draw on stands out in the period.
report-no-sectors = No sector is named.
report-no-actions = No action is recommended in this report.
report-no-campaigns = No actor, malware or campaign is named by independent sources in several countries.
report-no-vulnerabilities = No object in this period names a vulnerability that is known to be exploited.
report-no-catalogue = Not known: this hub has no catalogue of exploited vulnerabilities.
report-no-data = No data for this period.
report-no-overlaps = None, apart from benign values and copies of one source.
report-no-bursts = No sector, source or format had unusually many objects.
report-little-history =
    { $count ->
        [one] There is too little history to find bursts: { $count } earlier week of the { $needed } that are needed.
       *[other] There is too little history to find bursts: { $count } earlier weeks of the { $needed } that are needed.
    }
report-more = And { $count } more.
report-more-overlaps = Further sets of objects with values in common, which may be benign or copies: { $count }.
report-compared = { $change } compared with the previous period
report-list-older = List the older reports
report-daily-label = Objects per day, at most { $count }
report-highest = Highest: { $count }
report-week-to = Week to { $day }
report-withdrawn = Objects that their owners withdrew:
report-untitled = Title not shown
report-unnamed = Not named
report-received = received { $day }
report-values-left-out = There were too many values to compare, so some values from { $day } or earlier were left out.
report-stale-catalogue = The newest list of exploited vulnerabilities dates from { $day }, so a vulnerability that is not shown as exploited may well be.

## The situation report: who is affected

report-concerned = Constituents concerned: { $count } of the { $all } with registered products or networks.
report-concerned-unknown = The number of constituents concerned is not known: none has registered products or networks.
report-in-sectors =
    { $count ->
        [one] The sectors named have { $count } constituent.
       *[other] The sectors named have { $count } constituents.
    }
report-constituent-count =
    { $count ->
        [one] { $count } constituent
       *[other] { $count } constituents
    }
report-warning-count =
    { $count ->
        [one] { $count } open warning
       *[other] { $count } open warnings
    }
report-object-count =
    { $count ->
        [one] { $count } object
       *[other] { $count } objects
    }
report-a-key-point = a key point
report-concerns = Concerns { $whom }
report-sector = { $name } sector
report-named-in = Named in { $mentions }
report-sectors-named = Sectors named: { $sectors }.

## The situation report: entries, and the actions that follow from them

report-warning-detail = Open warning of { $severity } severity
report-pass-on = Pass on the warning “{ $title }”.
report-pass-on-to = Pass on the warning “{ $title }” (affected: { $affected }).
report-ask-constituents =
    { $count ->
        [one] Ask the { $count } constituent concerned to check their systems against “{ $title }”.
       *[other] Ask the { $count } constituents concerned to check their systems against “{ $title }”.
    }
report-campaign-actor = The actor { $name } is reported in { $count } countries
report-campaign-malware = The malware { $name } is reported in { $count } countries
report-campaign-campaign = The campaign { $name } is reported in { $count } countries
report-campaign-with = With { $names }
report-search-logs = Search your logs for the indicators of { $name }.
report-overlap =
    { $count ->
        [one] { $countries } countries report the same { $count } value
       *[other] { $countries } countries report the same { $count } values
    }
report-sources =
    { $count ->
        [1] one source
        [2] two sources
        [3] three sources
       *[other] { $count } sources
    }
report-sources-held =
    { $count ->
        [2] { $sources }, held by two hubs
        [3] { $sources }, held by three hubs
       *[other] { $sources }, held by { $count } hubs
    }
report-named-by = Named in “{ $title }”
report-named-by-several =
    { $count ->
        [one] Named in “{ $title }” and { $count } other object
       *[other] Named in “{ $title }” and { $count } other objects
    }
report-vulnerability-in = { $cve } in { $product }
report-exploited = { $vulnerability } is known to be exploited
report-exploited-by-ransomware = { $vulnerability } is known to be exploited, also by ransomware
report-apply-fix = Apply the vendor's fix or mitigation for { $vulnerability }, and look for signs of compromise.
report-exploited-since = Listed as exploited since { $day }
report-listed-since = listed since { $day }
report-ransomware = used by ransomware
report-burst-source = From { $name }
report-burst-format = { $name } objects
report-burst = { $label }: unusually many reports
report-burst-detail = { $count } in the week to { $day }, usually { $usual }

## The situation report: in brief

report-brief-no-objects = No object that this report may draw on was reported in the period.
report-brief-objects = Reported in the period: { $objects }.
report-brief-objects-compared =
    { $count ->
        [one] Reported in the period: { $objects } ({ $change } compared with the previous { $count } day).
       *[other] Reported in the period: { $objects } ({ $change } compared with the previous { $count } days).
    }
report-brief-older =
    { $count ->
        [one] Added, but not counted: { $count } older report.
       *[other] Added, but not counted: { $count } older reports.
    }
report-brief-no-warnings = No warning that this report may draw on is open.
report-brief-warnings =
    { $count ->
        [one] { $count } warning is open; the highest severity is { $severity }.
       *[other] { $count } warnings are open; the highest severity is { $severity }.
    }
report-brief-sector =
    { $count ->
        [one] The sector named most often is { $sector }, in { $count } object.
       *[other] The sector named most often is { $sector }, in { $count } objects.
    }
report-brief-burst = A burst stands out. { $label }: { $count } in a week, usually { $usual }.
report-brief-campaign = { $sources } independent sources in { $count } countries report { $name }.

## The situation report: its label, and what it draws on

report-handling-clear = May be passed on without limit.
report-handling-green = May be passed on within the community, but not published.
report-handling-amber = Only for your organisation and its clients, as far as they need to know.
report-handling-strict = Only for your organisation, as far as it needs to know.
report-about-objects = An object is one report, advisory, alert or list that a hub has shared. It counts on its author's date in UTC or, without one, when it arrived at { $hub }. Catalogues do not count. The figures show what was shared, not how many attacks took place.
report-about-bursts = A burst is a week with at least five objects and a probability below 1%, judged by the earlier weeks.
report-about-shared = The report draws only on objects that every hub was given.
report-about-own = The report draws on what its reader may see.
report-about-left-out = Exercises, information for named recipients only, and identifiers of affected parties are left out.
report-label-origin = The label { $tlp } comes from { $parts }.
report-label-limited = { $parts }. Paper cannot enforce an embargo or a list of recipients, so these raise the label
report-label-heading = Why it is { $tlp }
report-label-parts = It comes from { $parts }.
report-label-leave-out = To leave that out, add { $option }.
report-pap = Permitted actions: { $pap }.
report-part-assessment = the assessment
report-part-draft = the analyst's texts
report-part-warnings = open warnings
report-part-pinned = pinned objects
report-part-commented = objects that the analyst comments on
report-part-period = objects of the period
report-part-older = older reports that were added
report-part-earlier = objects of the earlier weeks that the figures compare with
report-part-withdrawals = withdrawn objects
report-part-concerned = objects that concern constituents

## Vocabularies

severity-low = low
severity-medium = medium
severity-high = high
severity-critical = critical
topic-actor = Actor
topic-malware = Malware
topic-campaign = Campaign
condition-purpose = Purpose
condition-lawful-basis = Lawful basis
condition-licence = Licence
condition-destroy-by = Destroy by
withdrawal-error = Error
withdrawal-personal-data = Personal data
withdrawal-source-protection = Source protection
withdrawal-legal-order = Legal order
withdrawal-unknown = Unknown
sector-energy = Energy
sector-transport = Transport
sector-banking = Banking
sector-financial-market = Financial market
sector-health = Health
sector-drinking-water = Drinking water
sector-waste-water = Waste water
sector-digital-infrastructure = Digital infrastructure
sector-ict-services = ICT services
sector-public-administration = Public administration
sector-space = Space
sector-postal = Postal
sector-waste = Waste
sector-chemicals = Chemicals
sector-food = Food
sector-manufacturing = Manufacturing
sector-digital-providers = Digital providers
sector-research = Research
sector-undersea = Undersea

## Countries, by their code in ISO 3166

country-AL = Albania
country-AT = Austria
country-AU = Australia
country-BA = Bosnia and Herzegovina
country-BE = Belgium
country-BG = Bulgaria
country-CH = Switzerland
country-CR = Costa Rica
country-CY = Cyprus
country-CZ = Czechia
country-DE = Germany
country-DK = Denmark
country-EE = Estonia
country-ES = Spain
country-ET = Ethiopia
country-FI = Finland
country-FR = France
country-GB = United Kingdom
country-GE = Georgia
country-GR = Greece
country-HR = Croatia
country-HU = Hungary
country-IE = Ireland
country-IR = Iran
country-IS = Iceland
country-IT = Italy
country-LA = Laos
country-LI = Liechtenstein
country-LT = Lithuania
country-LU = Luxembourg
country-LV = Latvia
country-MA = Morocco
country-MD = Moldova
country-ME = Montenegro
country-MK = North Macedonia
country-ML = Mali
country-MT = Malta
country-NE = Niger
country-NL = Netherlands
country-NO = Norway
country-PL = Poland
country-PT = Portugal
country-RO = Romania
country-RS = Serbia
country-RU = Russia
country-SE = Sweden
country-SI = Slovenia
country-SK = Slovakia
country-SL = Sierra Leone
country-SV = El Salvador
country-TR = Türkiye
country-UA = Ukraine
