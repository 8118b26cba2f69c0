//! The LZ4 dictionary for data at rest: fields and values of MISP and STIX as views encode them. A small object names most
//! of its fields only once, so it has little to refer back to without one.

/// Part of the disk format: stored payloads need these exact bytes. New bytes may only be prepended.
pub(crate) const DICTIONARY: &[u8] = b"\
    \x82\x81dtypeh\"bundle\"\x82\x81dtypek\"indicator\"\x82\x81lspec_versione\"2.1\"\x82\x81gcreatedx\x1a\"202\x82\
    \x81hmodifiedx\x1a\"202\x82\x81ncreated_by_ref\x82\x81kdescription\x82\x81lpattern_typef\"stix\"\x82\x81opattern\
    _versione\"2.1\"\x82\x81gpattern\x82\x81jvalid_fromx\x1a\"202\x82\x81kvalid_untilx\x1a\"202\x82\x81jconfidence\
    \x82\x81grevokedefalse\x82\x81dtypen\"relationship\"\x82\x81qrelationship_typek\"indicates\"\x82\x81jsource_ref\
    \x82\x81jtarget_ref\x82\x81dtypej\"identity\"\x82\x81nidentity_classgobjectssobject_marking_refs\"marking-defini\
    tion--\"indicator--\"identity--oindicator_typest\"malicious-activity\"sexternal_referencesqkill_chain_phasesflab\
    els\"[ipv4-addr:value = '\"[domain-name:value = '\"[url:value = 'https://\"[file:hashes.'SHA-256' = 'T00:00:00.0\
    00Z\"\x06uapplication/stix+json\x82\x81dtypeh\"ip-dst\"\x82\x81dtypeh\"ip-src\"\x82\x81dtypej\"hostname\"\x82\
    \x81dtypee\"url\"\x82\x81dtypee\"md5\"\x82\x81dtypef\"sha1\"\x82\x81dtypeh\"sha256\"\x82\x81dtypej\"filename\"\
    \x82\x81dtypek\"email-src\"\x82\x81dtypef\"link\"\x82\x81dtypef\"text\"\x82\x81hcategoryr\"Payload delivery\"\
    \x82\x81hcategorys\"External analysis\"\x82\x81hcategorys\"Artifacts dropped\"\x82\x81hcategoryg\"Other\"misp-ga\
    laxy:k\"tlp:clear\"k\"tlp:white\"r\"tlp:amber+strict\"k\"tlp:amber\"k\"PAP:GREEN\"eEventfObject\x82\x81mmeta-cat\
    egoryi\"network\"\x82\x81mtemplate_uuidx&\"\x82\x81ptemplate_version\x82\x81oobject_relationdnull\x06x\x1fapplic\
    ation/vnd.misp.event+json\x07\xa2\x00\x01\x01\x00\xa6\x00\x00\x01eevent\x02P\x03\x00\x04\x81eEvent\x05\x82\x81go\
    rgc_id\x82\x81forg_id\x82\x81ddatel\"202\x82\x81othreat_level_idc\"3\"\x82\x81dinfo\x82\x81ipublisheddtrue\x82\
    \x81oattribute_count\x82\x81hanalysisc\"2\"\x82\x81ldistributionc\"3\"\x82\x81sproposal_email_lockefalse\x82\x81\
    flockedefalse\x82\x81qpublish_timestampl\"17\x82\x81lextends_uuidb\"\"\x82\x81iprotecteddnull\x82\x82dOrgcdname\
    \x82\x82dOrgcduuidx&\"\xa5\x00\x03\x01ctag\x03\x00\x04\x83eEventcTag\x82\x00itlp:green\x05\x81\x82\x81dnamek\"tl\
    p:green\"\x82\x81fcolour\x82\x81jexportabledtrue\x82\x81hhide_tagefalse\x82\x81onumerical_valuednull\x82\x81iis_\
    galaxyefalse\x82\x81elocalefalse\xa6\x00\x01\x01fdomain\x02P\x03\x00\x04\x83eEventiAttributeP\x82\x81dtypeh\"dom\
    ain\"\x82\x81hcategoryr\"Network activity\"\x82\x81fto_idsdtrue\x82\x81duuidx&\"\x82\x81hevent_id\x82\x81ldistri\
    butionc\"5\"\x82\x81itimestampl\"17\x82\x81gcommentb\"\"\x82\x81psharing_group_idc\"0\"\x82\x81gdeletedefalse\
    \x82\x81sdisable_correlationefalse\x82\x81iobject_idc\"0\"\x82\x81jfirst_seendnull\x82\x81ilast_seendnull\x82\
    \x81evalue";
