/* A PKCS#11 module that makes the one beside it behave like a vendor's HSM, as that vendor documents it. For tests.
 *
 * In the directory of this library `module.so` is the real module, often a link. A file `vendor` there holds one word:
 *
 *   old-firmware  ML-DSA is not listed
 *   own-numbers   ML-DSA has the vendor-defined numbers 0x80000100 (key generation) and 0x80000101 (signing)
 *   cloudhsm      CKA_PRIVATE=false is refused; AES-GCM wants a zeroed 12-byte IV and overwrites it
 *   luna-fips     AES-GCM encryption wants no IV, and appends a 16-byte IV to its output
 *   nethsm        there is no AES-GCM, and AES keys are reported as generic secrets
 *   nethsm-login  a login counts only for its own session
 *   protectserver AES-GCM is listed, but its parameters are refused
 *   ecb-only      there is neither AES-GCM nor AES-CBC
 *   card          there is no AES
 *   broken-aes    encryption fails with a device error
 *   opencryptoki  the token's clock is not in the standard format, and there is no ECDSA
 *
 * One operation at a time. Build: cc -shared -fPIC -o vendor_token.so vendor_token.c */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>

typedef unsigned long ulong_t;

enum { OK = 0, ATTRIBUTE_VALUE_INVALID = 0x13, DEVICE_ERROR = 0x30, MECHANISM_INVALID = 0x70, PARAM_INVALID = 0x71,
       BUFFER_TOO_SMALL = 0x150, USER_ALREADY_LOGGED_IN = 0x100, USER_NOT_LOGGED_IN = 0x101 };
enum { CKA_PRIVATE = 2, CKM_ML_DSA_KEY_PAIR_GEN = 0x1c, CKM_ML_DSA = 0x1d, CKM_AES_GCM = 0x1087 };
enum { CKM_ECDSA = 0x1041, CKM_AES_KEY_GEN = 0x1080, CKM_AES_CBC = 0x1082 };
enum { CKA_KEY_TYPE = 0x100, CKK_GENERIC_SECRET = 0x10, CKK_AES = 0x1f, CKF_CLOCK_ON_TOKEN = 0x40 };
#define OWN_KEY_PAIR_GEN 0x80000100UL
#define OWN_ML_DSA 0x80000101UL
#define ABSENT (~0UL)

/* Positions in CK_FUNCTION_LIST of PKCS#11 2.40. */
enum { GET_MECHANISM_LIST = 7, GET_MECHANISM_INFO = 8, ENCRYPT_INIT = 29, ENCRYPT = 30, DECRYPT_INIT = 33, SIGN_INIT = 42,
       OPEN_SESSION = 12, LOGIN = 18, FIND_OBJECTS_INIT = 26,
       GET_TOKEN_INFO = 6, GET_ATTRIBUTE_VALUE = 24, GENERATE_KEY = 58, GENERATE_KEY_PAIR = 59, FUNCTIONS = 68 };
struct function_list { unsigned char version[2]; void *functions[FUNCTIONS]; };
struct mechanism { ulong_t type; void *parameter; ulong_t len; };
struct attribute { ulong_t type; unsigned char *value; ulong_t len; };
struct token_info { char names[96]; ulong_t flags, counts[10]; char versions[4], time[16]; };
struct gcm { unsigned char *iv; ulong_t iv_len, iv_bits; void *aad; ulong_t aad_len, tag_bits; };

static struct function_list inner, outer;
static char directory[4000];
static unsigned char appended_iv[16];
static int appends_iv;
static char has_logged_in[1 << 16]; /* by session handle */

/* All arguments are integers or pointers of one size. */
#define INNER(n, ...) ((ulong_t (*)(ulong_t, ...))inner.functions[n])(__VA_ARGS__)

static int is(const char *vendor)
{
    char path[4096], word[16] = "";
    snprintf(path, sizeof path, "%s/vendor", directory);
    FILE *file = fopen(path, "r");
    if (!file) return 0;
    int found = fscanf(file, "%15s", word) == 1 && !strcmp(word, vendor);
    fclose(file);
    return found;
}

/* Translates a mechanism number between caller and real module; the same table serves both directions. */
static ulong_t translate(ulong_t type, int is_listing)
{
    int is_ml_dsa = type == CKM_ML_DSA || type == CKM_ML_DSA_KEY_PAIR_GEN;
    if ((is_ml_dsa && is("old-firmware")) || (type == CKM_AES_GCM && is("nethsm"))) return ABSENT;
    if ((type == CKM_AES_GCM || type == CKM_AES_CBC) && is("ecb-only")) return ABSENT;
    if (type >= CKM_AES_KEY_GEN && type <= CKM_AES_GCM && is("card")) return ABSENT;
    if (type == CKM_ECDSA && is("opencryptoki")) return ABSENT;
    if (is_ml_dsa && is("own-numbers")) return !is_listing ? ABSENT : type == CKM_ML_DSA ? OWN_ML_DSA : OWN_KEY_PAIR_GEN;
    if ((type == OWN_ML_DSA || type == OWN_KEY_PAIR_GEN) && is("own-numbers"))
        return type == OWN_ML_DSA ? CKM_ML_DSA : CKM_ML_DSA_KEY_PAIR_GEN;
    return type;
}

static ulong_t get_mechanism_list(ulong_t slot, ulong_t *list, ulong_t *count)
{
    ulong_t result = INNER(GET_MECHANISM_LIST, slot, list, count), kept = 0;
    if (result || !list) return result;
    for (ulong_t n = 0; n < *count; n++) {
        ulong_t type = translate(list[n], 1);
        if (type != ABSENT) list[kept++] = type;
    }
    *count = kept;
    return OK;
}

static ulong_t get_mechanism_info(ulong_t slot, ulong_t type, void *info)
{
    type = translate(type, 0);
    return type == ABSENT ? MECHANISM_INVALID : INNER(GET_MECHANISM_INFO, slot, type, info);
}

static ulong_t get_token_info(ulong_t slot, struct token_info *info)
{
    ulong_t result = INNER(GET_TOKEN_INFO, slot, info);
    if (result || !is("opencryptoki")) return result;
    info->flags |= CKF_CLOCK_ON_TOKEN;
    strcpy(info->time, "12:34:56");
    return OK;
}

static ulong_t get_attribute_value(ulong_t session, ulong_t object, struct attribute *attributes, ulong_t count)
{
    ulong_t result = INNER(GET_ATTRIBUTE_VALUE, session, object, attributes, count);
    for (ulong_t n = 0; !result && n < count; n++) {
        ulong_t *value = (ulong_t *)attributes[n].value;
        if (attributes[n].type == CKA_KEY_TYPE && value && *value == CKK_AES && is("nethsm")) *value = CKK_GENERIC_SECRET;
    }
    return result;
}

static ulong_t generate_key(ulong_t session, struct mechanism *mechanism, struct attribute *attributes, ulong_t count, ulong_t *key)
{
    if (translate(mechanism->type, 0) == ABSENT) return MECHANISM_INVALID;
    return INNER(GENERATE_KEY, session, mechanism, attributes, count, key);
}

static ulong_t open_session(ulong_t slot, ulong_t flags, void *application, void *notify, ulong_t *session)
{
    ulong_t result = INNER(OPEN_SESSION, slot, flags, application, notify, session);
    if (!result) has_logged_in[*session % sizeof has_logged_in] = 0;
    return result;
}

static ulong_t login(ulong_t session, ulong_t user, unsigned char *pin, ulong_t len)
{
    ulong_t result = INNER(LOGIN, session, user, pin, len);
    has_logged_in[session % sizeof has_logged_in] = result == OK || result == USER_ALREADY_LOGGED_IN;
    return result;
}

static int lacks_login(ulong_t session)
{
    return !has_logged_in[session % sizeof has_logged_in] && is("nethsm-login");
}

static ulong_t find_objects_init(ulong_t session, struct attribute *attributes, ulong_t count)
{
    return lacks_login(session) ? USER_NOT_LOGGED_IN : INNER(FIND_OBJECTS_INIT, session, attributes, count);
}

static ulong_t start(int function, ulong_t session, struct mechanism mechanism, ulong_t key)
{
    if (lacks_login(session)) return USER_NOT_LOGGED_IN;
    if (mechanism.type == CKM_AES_GCM && is("protectserver")) return PARAM_INVALID;
    mechanism.type = translate(mechanism.type, 0);
    return mechanism.type == ABSENT ? MECHANISM_INVALID : INNER(function, session, &mechanism, key);
}

static ulong_t sign_init(ulong_t session, struct mechanism *mechanism, ulong_t key)
{
    return start(SIGN_INIT, session, *mechanism, key);
}

static ulong_t decrypt_init(ulong_t session, struct mechanism *mechanism, ulong_t key)
{
    return start(DECRYPT_INIT, session, *mechanism, key);
}

static ulong_t encrypt_init(ulong_t session, struct mechanism *given, ulong_t key)
{
    static const unsigned char zeros[12];
    struct mechanism mechanism = *given;
    struct gcm gcm;
    if (is("broken-aes")) return DEVICE_ERROR;
    appends_iv = mechanism.type == CKM_AES_GCM && is("luna-fips");
    if (appends_iv) {
        gcm = *(struct gcm *)mechanism.parameter;
        if (gcm.iv_len) return PARAM_INVALID;
        if (getrandom(appended_iv, sizeof appended_iv, 0) < 0) return DEVICE_ERROR;
        gcm.iv = appended_iv;
        gcm.iv_len = sizeof appended_iv;
        gcm.iv_bits = 8 * sizeof appended_iv;
        mechanism.parameter = &gcm;
    } else if (mechanism.type == CKM_AES_GCM && is("cloudhsm")) {
        gcm = *(struct gcm *)mechanism.parameter;
        if (gcm.iv_len != sizeof zeros || memcmp(gcm.iv, zeros, sizeof zeros)) return PARAM_INVALID;
        if (getrandom(gcm.iv, gcm.iv_len, 0) < 0) return DEVICE_ERROR;
    }
    return start(ENCRYPT_INIT, session, mechanism, key);
}

static ulong_t encrypt_data(ulong_t session, unsigned char *data, ulong_t len, unsigned char *out, ulong_t *out_len)
{
    ulong_t room = *out_len, result = INNER(ENCRYPT, session, data, len, out, out_len);
    if (result || !appends_iv) return result;
    if (out && room < *out_len + sizeof appended_iv) return BUFFER_TOO_SMALL;
    if (out) memcpy(out + *out_len, appended_iv, sizeof appended_iv);
    *out_len += sizeof appended_iv;
    return OK;
}

static ulong_t generate_key_pair(ulong_t session, struct mechanism *given, struct attribute *public, ulong_t public_len,
                                 struct attribute *private, ulong_t private_len, ulong_t *public_key, ulong_t *private_key)
{
    struct mechanism mechanism = *given;
    for (ulong_t n = 0; n < public_len; n++)
        if (public[n].type == CKA_PRIVATE && !*public[n].value && is("cloudhsm")) return ATTRIBUTE_VALUE_INVALID;
    mechanism.type = translate(mechanism.type, 0);
    if (mechanism.type == ABSENT) return MECHANISM_INVALID;
    return INNER(GENERATE_KEY_PAIR, session, &mechanism, public, public_len, private, private_len, public_key, private_key);
}

ulong_t C_GetFunctionList(struct function_list **list)
{
    Dl_info self;
    char path[4096];
    struct function_list *found;
    if (!dladdr((void *)is, &self)) return DEVICE_ERROR;
    snprintf(directory, sizeof directory, "%.*s", (int)(strrchr(self.dli_fname, '/') - self.dli_fname), self.dli_fname);
    snprintf(path, sizeof path, "%s/module.so", directory);
    void *module = dlopen(path, RTLD_NOW | RTLD_LOCAL), *get = module ? dlsym(module, "C_GetFunctionList") : NULL;
    if (!get || ((ulong_t (*)(struct function_list **))get)(&found)) return DEVICE_ERROR;
    inner = outer = *found;
    outer.functions[GET_MECHANISM_LIST] = get_mechanism_list;
    outer.functions[GET_MECHANISM_INFO] = get_mechanism_info;
    outer.functions[ENCRYPT_INIT] = encrypt_init;
    outer.functions[ENCRYPT] = encrypt_data;
    outer.functions[DECRYPT_INIT] = decrypt_init;
    outer.functions[SIGN_INIT] = sign_init;
    outer.functions[GENERATE_KEY_PAIR] = generate_key_pair;
    outer.functions[GET_TOKEN_INFO] = get_token_info;
    outer.functions[GET_ATTRIBUTE_VALUE] = get_attribute_value;
    outer.functions[GENERATE_KEY] = generate_key;
    outer.functions[OPEN_SESSION] = open_session;
    outer.functions[LOGIN] = login;
    outer.functions[FIND_OBJECTS_INIT] = find_objects_init;
    *list = &outer;
    return OK;
}
