### French. Model-translated from en.ftl, and not reviewed by a translator.

## The language, and how it writes numbers and dates. The group separator is a comma, a full stop, an apostrophe or a space.

language-name = Français
translation-note = Les textes fixes ont été traduits par un modèle de langue. Les titres et les textes cités restent dans leur langue d’origine.
group-separator = {" "}
decimal-separator = ,
date = { $day }/{ $month }/{ $year }
date-time = { $date } { $time } { $zone }
labelled = { $label } : { $text }
and-more = et { $count } de plus
exercise = EXERCICE
exercise-note = EXERCICE : il ne s’agit pas d’un incident réel.

## Why an object concerns a constituent

reason-victim = { $value } est signalé comme victime
reason-listed = { $value } figure comme indicateur
reason-affected = { $value } est affecté
reason-under-investigation = { $value } est en cours d’analyse
reason-uncertain = { $value } est peut-être affecté
reason-registered = { $text } (enregistré : { $asset })
reason-exploited = { $id } (exploitée)
reason-sector = Elle cite votre secteur : { $sector }.
doubt-model = seuls certains modèles de ce nom sont affectés, enregistrez donc la référence de commande
doubt-fix = l’avis cite aussi un correctif que cette version contient peut-être
doubt-update = l’avis ne cite que le correctif, vérifiez donc qu’il est installé
doubt-version = les versions ne sont pas comparables
doubt-bound = l’avis n’indique que la première ou la dernière version affectée
doubt-platform = ne s’applique que si le composant affecté est installé sur le produit enregistré
doubt-name = le nom enregistré n’est qu’une partie du nom du produit
doubt-series = l’avis cite une gamme à laquelle le produit enregistré appartient peut-être
doubt-title = seul le titre de l’avis cite le produit enregistré
doubt-no-status = l’avis n’indique aucun statut pour ce produit
doubt-listed = la liste des vulnérabilités exploitées n’indique pas de versions, consultez donc l’avis de l’éditeur
doubt-reported = le rapport cite une vulnérabilité exploitée de ce produit, consultez donc l’avis de l’éditeur
fix-mitigation = mesure d’atténuation
fix-no-fix-planned = aucun correctif prévu
fix-none-available = aucun correctif disponible
fix-vendor-fix = correctif de l’éditeur
fix-workaround = contournement

## What to do

what-to-do = Que faire
action-victim = Examinez le système signalé comme victime. S’il est compromis, isolez-le et informez l’opérateur du hub.
action-listed = Vérifiez si le système cité est compromis ou détourné. Si l’entrée est erronée, informez l’opérateur du hub.
action-affected = Appliquez le correctif ou la mesure d’atténuation de l’éditeur, et recherchez des signes de compromission.
action-uncertain = Vérifiez dans l’avis de l’éditeur si votre version est affectée.
action-warning = Recherchez dans vos systèmes ce que décrit l’alerte, et signalez vos constats à l’opérateur du hub.

## A constituent's page

page-title = Ce qui concerne { $organisation }
page-hub = Du hub { $hub }
page-assets = Vos réseaux, domaines et produits enregistrés ({ $count })
page-assets-note = L’opérateur du hub peut les modifier.
page-no-assets = Aucun réseau, domaine ou produit n’est enregistré pour votre organisation. Envoyez-les à l’opérateur du hub.
page-nothing = Rien de ce que vous pouvez lire ne correspond à vos réseaux, domaines et produits.
page-warnings = Alertes en cours
page-infections = Infections et signalements concernant vos systèmes
page-advisories = Avis concernant vos produits
page-warning = Alerte
page-entry = Rapport ou avis
page-related = Rapports et avis associés
page-cleared = Fin d’alerte
page-untitled = Sans titre
page-received = reçu le { $time }
page-from = de { $hub }
page-exploited = Exploitée.
page-more-reasons = Le fichier CSV contient les { $count } correspondances.
page-indicators = Indicateurs ({ $count })
page-no-indicators = Aucun indicateur ne vous est accessible.
page-indicator-value = Valeur
page-indicator-type = Type
page-indicator-use = Usage
page-indicator-detect = Détection
page-indicator-context = Contexte seulement
page-known-exploited = Vulnérabilités exploitées connues
page-known-exploited-note = Les listes n’indiquent pas de versions. L’avis de l’éditeur précise si la vôtre est affectée.
page-older-exploited = Inscrites il y a plus de { $days } jours ({ $count })
page-older = Entrées plus anciennes
page-back = Retour à la vue d’ensemble
page-csv = Les 30 derniers jours en CSV
page-not-found = Cette entrée n’existe pas, ou vous ne pouvez pas la lire.

## Mails to constituents

mail-exploited = Une vulnérabilité de l’un de vos produits est exploitée
mail-reports =
    { $count ->
        [one] Un rapport concerne votre organisation
       *[other] { $count } rapports concernent votre organisation
    }
mail-withheld-entry = { $entry } : ce canal ne transmet pas son contenu
mail-withheld = Le contenu est { $tlp }, ce que ce canal ne transmet pas.
mail-details = Tous les détails sont sur le hub à l’adresse { $url }/feeds/mine/page, et au format machine à { $url }/feeds/mine. Utilisez votre clé d’API.
mail-warning = Une alerte concerne votre organisation
mail-warning-facts = Gravité : { $severity }. Reçue le { $time }.
mail-warning-details = L’alerte et ses indicateurs sont sur le hub à l’adresse { $path }. Utilisez votre clé d’API.

## The situation report: headings

report-heading = Rapport de situation
report-period = du { $first } au { $last }
report-title = Rapport de situation, { $period }
report-author = Cyberpôle national : { $country }
report-key-points = Points clés
report-automatic = { $heading } (automatique)
report-chosen = choisis automatiquement
report-suggested = suggestions automatiques
report-affected = Qui est touché
report-further-points = Autres points clés
report-further-actions = Autres mesures
report-assessment = Évaluation
report-brief = En bref
report-warnings = Alertes en cours
report-objects-reported = Objets signalés
report-objects = Objets
report-indicators = Indicateurs
report-campaigns-figure = Campagnes transfrontalières
report-campaigns = Campagnes transfrontalières
report-selected = Rapports sélectionnés
report-vulnerabilities = Vulnérabilités exploitées
report-newly-exploited = Nouveautés des catalogues publics
report-bursts = Pics d’activité
report-daily = Objets par jour
report-sectors = Secteurs
report-countries = Pays
report-overlaps = Valeurs signalées par plusieurs pays
report-withdrawals = Retraits
report-about = À propos de ce rapport
report-column-severity = Gravité
report-column-warning = Alerte
report-column-report = Rapport ou avis
report-column-name = Nom
report-column-reporters = Signalé par
report-column-vulnerability = Vulnérabilité
report-column-burst = Activité inhabituelle
report-column-usual = Habituel
report-column-sector = Secteur
report-column-country = Pays
report-column-change = Évolution
report-column-values = Valeurs
report-column-object = Objet
report-column-reason = Motif

## The situation report: empty sections and remarks

report-none = Néant.
report-no-key-points = Rien de ce que ce rapport peut utiliser ne ressort sur la période.
report-no-sectors = Aucun secteur n’est cité.
report-no-actions = Ce rapport ne recommande aucune mesure.
report-no-campaigns = Aucun acteur, maliciel ou campagne n’est cité par des sources indépendantes dans plusieurs pays.
report-no-vulnerabilities = Aucun objet de cette période ne cite de vulnérabilité connue pour être exploitée.
report-no-catalogue = Inconnu : ce hub n’a pas de catalogue des vulnérabilités exploitées.
report-no-data = Aucune donnée pour cette période.
report-no-overlaps = Aucune, hormis des valeurs bénignes et des copies d’une même source.
report-no-bursts = Aucun secteur, source ou format n’a eu un nombre inhabituel d’objets.
report-little-history =
    { $count ->
        [one] L’historique est trop court pour détecter des pics : { $count } semaine antérieure sur les { $needed } nécessaires.
       *[other] L’historique est trop court pour détecter des pics : { $count } semaines antérieures sur les { $needed } nécessaires.
    }
report-more = Et { $count } de plus.
report-more-overlaps = Autres groupes d’objets ayant des valeurs communes, peut-être bénignes ou copiées : { $count }.
report-compared = { $change } par rapport à la période précédente
report-list-older = Lister les rapports plus anciens
report-daily-label = Objets par jour, au plus { $count }
report-highest = Maximum : { $count }
report-week-to = Semaine jusqu’au { $day }
report-withdrawn = Objets retirés par leurs propriétaires :
report-untitled = Titre non affiché
report-unnamed = Non nommé
report-received = reçu le { $day }
report-values-left-out = Il y avait trop de valeurs à comparer, certaines valeurs du { $day } ou antérieures ont donc été omises.
report-stale-catalogue = La liste la plus récente des vulnérabilités exploitées date du { $day }. Une vulnérabilité non indiquée comme exploitée peut donc l’être.

## The situation report: who is affected

report-concerned = Bénéficiaires concernés : { $count } sur { $all } ayant enregistré des produits ou des réseaux.
report-concerned-unknown = Le nombre de bénéficiaires concernés est inconnu : aucun n’a enregistré de produits ou de réseaux.
report-in-sectors =
    { $count ->
        [one] Les secteurs cités comptent { $count } bénéficiaire.
       *[other] Les secteurs cités comptent { $count } bénéficiaires.
    }
report-constituent-count =
    { $count ->
        [one] { $count } bénéficiaire
       *[other] { $count } bénéficiaires
    }
report-warning-count =
    { $count ->
        [one] { $count } alerte en cours
       *[other] { $count } alertes en cours
    }
report-object-count =
    { $count ->
        [one] { $count } objet
       *[other] { $count } objets
    }
report-a-key-point = un point clé
report-concerns = Concerne { $whom }
report-sector = Secteur { $name }
report-named-in = Cité dans { $mentions }
report-sectors-named = Secteurs cités : { $sectors }.

## The situation report: entries, and the actions that follow from them

report-warning-detail = Alerte en cours de gravité { $severity }
report-pass-on = Transmettez l’alerte « { $title } ».
report-pass-on-to = Transmettez l’alerte « { $title } » (touchés : { $affected }).
report-ask-constituents =
    { $count ->
        [one] Demandez au bénéficiaire concerné de vérifier ses systèmes au regard de « { $title } ».
       *[other] Demandez aux { $count } bénéficiaires concernés de vérifier leurs systèmes au regard de « { $title } ».
    }
report-campaign-actor = L’acteur { $name } est signalé dans { $count } pays
report-campaign-malware = Le maliciel { $name } est signalé dans { $count } pays
report-campaign-campaign = La campagne { $name } est signalée dans { $count } pays
report-campaign-with = Avec { $names }
report-search-logs = Recherchez les indicateurs de { $name } dans vos journaux.
report-overlap =
    { $count ->
        [one] { $countries } pays signalent la même valeur
       *[other] { $countries } pays signalent les { $count } mêmes valeurs
    }
report-sources =
    { $count ->
        [1] une source
        [2] deux sources
        [3] trois sources
       *[other] { $count } sources
    }
report-sources-held =
    { $count ->
        [2] { $sources }, auprès de deux hubs
        [3] { $sources }, auprès de trois hubs
       *[other] { $sources }, auprès de { $count } hubs
    }
report-named-by = Citée dans « { $title } »
report-named-by-several =
    { $count ->
        [one] Citée dans « { $title } » et { $count } autre objet
       *[other] Citée dans « { $title } » et { $count } autres objets
    }
report-vulnerability-in = { $cve } dans { $product }
report-exploited = { $vulnerability } est connue pour être exploitée
report-exploited-by-ransomware = { $vulnerability } est connue pour être exploitée, y compris par des rançongiciels
report-apply-fix = Appliquez le correctif ou la mesure d’atténuation de l’éditeur pour { $vulnerability }, et recherchez des signes de compromission.
report-exploited-since = Inscrite comme exploitée depuis le { $day }
report-listed-since = inscrite depuis le { $day }
report-ransomware = utilisée par des rançongiciels
report-burst-source = Origine : { $name }
report-burst-format = Objets { $name }
report-burst = { $label } : nombre inhabituel de signalements
report-burst-detail = { $count } dans la semaine jusqu’au { $day }, habituellement { $usual }

## The situation report: in brief

report-brief-no-objects = Aucun objet que ce rapport peut utiliser n’a été signalé sur la période.
report-brief-objects = Signalé sur la période : { $objects }.
report-brief-objects-compared =
    { $count ->
        [one] Signalé sur la période : { $objects } ({ $change } par rapport à la veille).
       *[other] Signalé sur la période : { $objects } ({ $change } par rapport aux { $count } jours précédents).
    }
report-brief-older =
    { $count ->
        [one] Ajouté, mais non compté : { $count } rapport plus ancien.
       *[other] Ajouté, mais non compté : { $count } rapports plus anciens.
    }
report-brief-no-warnings = Aucune alerte que ce rapport peut utiliser n’est en cours.
report-brief-warnings =
    { $count ->
        [one] { $count } alerte est en cours ; la gravité maximale est { $severity }.
       *[other] { $count } alertes sont en cours ; la gravité maximale est { $severity }.
    }
report-brief-sector =
    { $count ->
        [one] Le secteur le plus souvent cité est { $sector }, dans { $count } objet.
       *[other] Le secteur le plus souvent cité est { $sector }, dans { $count } objets.
    }
report-brief-burst = Un pic ressort. { $label } : { $count } en une semaine, habituellement { $usual }.
report-brief-campaign = { $sources } sources indépendantes dans { $count } pays signalent { $name }.

## The situation report: its label, and what it draws on

report-handling-clear = Peut être diffusé sans restriction.
report-handling-green = Peut être diffusé au sein de la communauté, mais pas publié.
report-handling-amber = Réservé à votre organisation et à ses clients, selon le besoin d’en connaître.
report-handling-strict = Réservé à votre organisation, selon le besoin d’en connaître.
report-about-objects = Un objet est un rapport, un avis, une alerte ou une liste qu’un hub a partagé. Il compte à la date de son auteur en UTC ou, à défaut, à son arrivée à { $hub }. Les catalogues ne comptent pas. Les chiffres montrent ce qui a été partagé, et non le nombre d’attaques.
report-about-bursts = Un pic est une semaine comptant au moins cinq objets, dont la probabilité est inférieure à 1 % au vu des semaines antérieures.
report-about-shared = Le rapport n’utilise que des objets que tous les hubs ont reçus.
report-about-own = Le rapport utilise ce que son lecteur peut voir.
report-about-left-out = Les exercices, les informations réservées à des destinataires nommés et les identifiants des parties touchées sont omis.
report-label-origin = Le marquage { $tlp } a pour origine : { $parts }.
report-label-limited = { $parts }. Le papier ne peut imposer ni embargo ni liste de destinataires, ceux-ci relèvent donc le marquage
report-label-heading = Pourquoi il est { $tlp }
report-label-parts = Origine : { $parts }.
report-label-leave-out = Pour l’omettre, ajoutez { $option }.
report-pap = Actions autorisées : { $pap }.
report-part-assessment = l’évaluation
report-part-draft = les textes de l’analyste
report-part-warnings = les alertes en cours
report-part-pinned = les objets épinglés
report-part-commented = les objets commentés par l’analyste
report-part-period = les objets de la période
report-part-older = les rapports plus anciens ajoutés
report-part-earlier = les objets des semaines antérieures servant de comparaison
report-part-withdrawals = les objets retirés
report-part-concerned = les objets qui concernent des bénéficiaires

## Vocabularies

severity-low = faible
severity-medium = moyenne
severity-high = élevée
severity-critical = critique
topic-actor = Acteur
topic-malware = Maliciel
topic-campaign = Campagne
condition-purpose = Finalité
condition-lawful-basis = Base juridique
condition-licence = Licence
condition-destroy-by = À détruire avant
withdrawal-error = Erreur
withdrawal-personal-data = Données personnelles
withdrawal-source-protection = Protection des sources
withdrawal-legal-order = Injonction légale
withdrawal-unknown = Inconnu
sector-energy = Énergie
sector-transport = Transports
sector-banking = Banque
sector-financial-market = Marchés financiers
sector-health = Santé
sector-drinking-water = Eau potable
sector-waste-water = Eaux usées
sector-digital-infrastructure = Infrastructure numérique
sector-ict-services = Services TIC
sector-public-administration = Administration publique
sector-space = Espace
sector-postal = Services postaux
sector-waste = Gestion des déchets
sector-chemicals = Produits chimiques
sector-food = Denrées alimentaires
sector-manufacturing = Fabrication
sector-digital-providers = Fournisseurs numériques
sector-research = Recherche
sector-undersea = Infrastructures sous-marines

## Countries, by their code in ISO 3166

country-AL = Albanie
country-AT = Autriche
country-AU = Australie
country-BA = Bosnie-Herzégovine
country-BE = Belgique
country-BG = Bulgarie
country-CH = Suisse
country-CR = Costa Rica
country-CY = Chypre
country-CZ = Tchéquie
country-DE = Allemagne
country-DK = Danemark
country-EE = Estonie
country-ES = Espagne
country-ET = Éthiopie
country-FI = Finlande
country-FR = France
country-GB = Royaume-Uni
country-GE = Géorgie
country-GR = Grèce
country-HR = Croatie
country-HU = Hongrie
country-IE = Irlande
country-IR = Iran
country-IS = Islande
country-IT = Italie
country-LA = Laos
country-LI = Liechtenstein
country-LT = Lituanie
country-LU = Luxembourg
country-LV = Lettonie
country-MA = Maroc
country-MD = Moldavie
country-ME = Monténégro
country-MK = Macédoine du Nord
country-ML = Mali
country-MT = Malte
country-NE = Niger
country-NL = Pays-Bas
country-NO = Norvège
country-PL = Pologne
country-PT = Portugal
country-RO = Roumanie
country-RS = Serbie
country-RU = Russie
country-SE = Suède
country-SI = Slovénie
country-SK = Slovaquie
country-SL = Sierra Leone
country-SV = Salvador
country-TR = Turquie
country-UA = Ukraine
