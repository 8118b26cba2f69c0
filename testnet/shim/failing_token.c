/* A PKCS#11 module that forwards to the one beside it and fails when told to. For tests.
 *
 * In the directory of this library `module.so` is the real module, often a link. A file `fault` there holds one word:
 *
 *   hang      calls do not return until the file is gone or says something else
 *   fail      calls answer CKR_DEVICE_ERROR
 *   away      there is no token: no slots, and calls answer CKR_DEVICE_REMOVED
 *   locked    a NetHSM after a restart: its slot lacks CKF_TOKEN_PRESENT, and a login gets CKR_USER_TYPE_INVALID
 *   new-pin   a NetHSM with another password: the login is lost, and a new one gets the same code
 *   crowded   a YubiHSM without a free session: the login is lost, and a new one gets CKR_SESSION_COUNT
 *   bad-login the login is lost, and each new one counts as failed and crashes the process
 *   no-search C_FindObjectsInit fails
 *   flip      one bit of each signature is wrong
 *   sessions  once: every session is closed
 *   logout    once: the token is logged out
 *   crash     once: the process gets SIGSEGV
 *   crash-pin once: the same, as soon as the module has the PIN
 *
 * Each login that gets CKR_USER_TYPE_INVALID adds a byte to the file `failed-logins`.
 * What happens once takes the file away first, so that it happens in one process only. Build: cc -shared -fPIC -o failing_token.so ... */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

typedef unsigned long rv, ulong_t;

#define DEVICE_ERROR 0x30UL
#define DEVICE_REMOVED 0x32UL
#define SESSION_COUNT 0xb1UL
#define USER_NOT_LOGGED_IN 0x101UL
#define USER_TYPE_INVALID 0x103UL
#define TOKEN_PRESENT 1UL
#define SLOTS_MAX 16

/* CK_FUNCTION_LIST of PKCS#11 2.40: a version, then the functions in the order of the standard. */
enum {
    GET_SLOT_LIST = 4, GET_TOKEN_INFO = 6, OPEN_SESSION = 12, CLOSE_ALL_SESSIONS = 14, GET_SESSION_INFO = 15, LOGIN = 18,
    LOGOUT = 19, GET_ATTRIBUTE_VALUE = 24, FIND_OBJECTS_INIT = 26, ENCRYPT_INIT = 29, DECRYPT_INIT = 33, SIGN_INIT = 42,
    GET_SLOT_INFO = 5, SIGN = 43, GENERATE_KEY = 58, GENERATE_KEY_PAIR = 59, FUNCTIONS = 68
};
struct list { unsigned char version[2]; void *functions[FUNCTIONS]; };
struct slot_info { char names[96]; ulong_t flags; };

static struct list real, ours;
static char fault_file[4096], failed_logins_file[4096];

/* Every function is called with up to ten whole numbers or pointers; more than it takes do no harm in the C calling convention. */
typedef rv (*function)(ulong_t, ulong_t, ulong_t, ulong_t, ulong_t, ulong_t, ulong_t, ulong_t);
#define CALL(n, a, b, c, d, e, f, g, h) ((function)real.functions[n])(a, b, c, d, e, f, g, h)

static void fault(char word[16])
{
    memset(word, 0, 16);
    FILE *file = fopen(fault_file, "r");
    if (!file) return;
    if (fscanf(file, "%15s", word) != 1) word[0] = 0;
    fclose(file);
}

static int lasts(const char *what)
{
    char word[16];
    fault(word);
    return !strcmp(word, what);
}

static int once(const char *word, const char *what)
{
    return !strcmp(word, what) && !unlink(fault_file);
}

static void crash(void)
{
    /* Rust's own handler ignores the first SIGSEGV that is not a real fault. */
    signal(SIGSEGV, SIG_DFL);
    raise(SIGSEGV);
}

static void close_all_sessions(void)
{
    ulong_t slots[SLOTS_MAX], count = SLOTS_MAX;
    if (CALL(GET_SLOT_LIST, 1, (ulong_t)slots, (ulong_t)&count, 0, 0, 0, 0, 0)) return;
    for (ulong_t n = 0; n < count; n++) CALL(CLOSE_ALL_SESSIONS, slots[n], 0, 0, 0, 0, 0, 0, 0);
}

/* The error to inject into a call, or 0. */
static rv stumble(ulong_t session)
{
    char word[16];
    fault(word);
    while (!strcmp(word, "hang")) {
        usleep(20000);
        fault(word);
    }
    if (!strcmp(word, "fail")) return DEVICE_ERROR;
    if (!strcmp(word, "away")) return DEVICE_REMOVED;
    if (session && !strcmp(word, "locked")) return DEVICE_ERROR;
    if (session && (!strcmp(word, "new-pin") || !strcmp(word, "crowded"))) return USER_NOT_LOGGED_IN;
    if (session && !strcmp(word, "bad-login")) return USER_NOT_LOGGED_IN;
    if (once(word, "sessions")) close_all_sessions();
    if (session && once(word, "logout")) CALL(LOGOUT, session, 0, 0, 0, 0, 0, 0, 0);
    if (once(word, "crash")) crash();
    return 0;
}

#define FORWARD(name, n, session)                                                                                         \
    static rv name(ulong_t a, ulong_t b, ulong_t c, ulong_t d, ulong_t e, ulong_t f, ulong_t g, ulong_t h)                \
    {                                                                                                                     \
        rv answer = stumble(session);                                                                                     \
        return answer ? answer : CALL(n, a, b, c, d, e, f, g, h);                                                         \
    }

FORWARD(get_token_info, GET_TOKEN_INFO, 0)
FORWARD(open_session, OPEN_SESSION, 0)
FORWARD(get_session_info, GET_SESSION_INFO, a)
FORWARD(get_attribute_value, GET_ATTRIBUTE_VALUE, a)
FORWARD(encrypt_init, ENCRYPT_INIT, a)
FORWARD(decrypt_init, DECRYPT_INIT, a)
FORWARD(sign_init, SIGN_INIT, a)
FORWARD(generate_key, GENERATE_KEY, a)
FORWARD(generate_key_pair, GENERATE_KEY_PAIR, a)

static rv find_objects_init(ulong_t session, ulong_t template, ulong_t count)
{
    rv answer = lasts("no-search") ? DEVICE_ERROR : stumble(session);
    return answer ? answer : CALL(FIND_OBJECTS_INIT, session, template, count, 0, 0, 0, 0, 0);
}

static rv get_slot_info(ulong_t slot, struct slot_info *info)
{
    rv answer = stumble(0);
    if (!answer) answer = CALL(GET_SLOT_INFO, slot, (ulong_t)info, 0, 0, 0, 0, 0, 0);
    if (!answer && lasts("locked")) info->flags &= ~TOKEN_PRESENT;
    return answer;
}

static rv count_failed_login(void)
{
    FILE *file = fopen(failed_logins_file, "a");
    if (!file) return DEVICE_ERROR;
    fputc('x', file);
    fclose(file);
    return USER_TYPE_INVALID;
}

static rv login(ulong_t session, ulong_t user, unsigned char *pin, ulong_t len)
{
    rv answer = stumble(0);
    char word[16];
    fault(word);
    if (once(word, "crash-pin")) crash();
    if (!strcmp(word, "bad-login")) {
        count_failed_login();
        crash();
    }
    if (!strcmp(word, "crowded")) return SESSION_COUNT;
    if (!strcmp(word, "locked") || !strcmp(word, "new-pin")) return count_failed_login();
    return answer ? answer : CALL(LOGIN, session, user, (ulong_t)pin, len, 0, 0, 0, 0);
}

static rv get_slot_list(unsigned char present, ulong_t *slots, ulong_t *count)
{
    rv answer = stumble(0);
    if (answer == DEVICE_REMOVED) {
        *count = 0;
        return 0;
    }
    return answer ? answer : CALL(GET_SLOT_LIST, present, (ulong_t)slots, (ulong_t)count, 0, 0, 0, 0, 0);
}

static rv sign(ulong_t session, unsigned char *data, ulong_t len, unsigned char *signature, ulong_t *signature_len)
{
    rv answer = stumble(session);
    if (!answer) answer = CALL(SIGN, session, (ulong_t)data, len, (ulong_t)signature, (ulong_t)signature_len, 0, 0, 0);
    char word[16];
    fault(word);
    if (!answer && signature && *signature_len && !strcmp(word, "flip")) signature[*signature_len / 2] ^= 1;
    return answer;
}

/* The PKCS#11 2.40 entry point; callers fall back to it. */
rv C_GetFunctionList(struct list **list)
{
    Dl_info self;
    char path[4096];
    if (!dladdr((void *)C_GetFunctionList, &self)) return DEVICE_ERROR;
    char *slash = strrchr(self.dli_fname, '/');
    int directory = slash ? (int)(slash - self.dli_fname) : 0;
    snprintf(fault_file, sizeof fault_file, "%.*s/fault", directory, self.dli_fname);
    snprintf(failed_logins_file, sizeof failed_logins_file, "%.*s/failed-logins", directory, self.dli_fname);
    snprintf(path, sizeof path, "%.*s/module.so", directory, self.dli_fname);
    void *module = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    if (!module) fprintf(stderr, "failing_token: %s\n", dlerror());
    rv (*get)(struct list **) = module ? (rv (*)(struct list **))dlsym(module, "C_GetFunctionList") : NULL;
    struct list *found;
    if (!get || get(&found)) return DEVICE_ERROR;
    real = ours = *found;
    ours.functions[GET_SLOT_LIST] = get_slot_list;
    ours.functions[GET_SLOT_INFO] = get_slot_info;
    ours.functions[GET_TOKEN_INFO] = get_token_info;
    ours.functions[OPEN_SESSION] = open_session;
    ours.functions[GET_SESSION_INFO] = get_session_info;
    ours.functions[LOGIN] = login;
    ours.functions[GET_ATTRIBUTE_VALUE] = get_attribute_value;
    ours.functions[FIND_OBJECTS_INIT] = find_objects_init;
    ours.functions[ENCRYPT_INIT] = encrypt_init;
    ours.functions[DECRYPT_INIT] = decrypt_init;
    ours.functions[SIGN_INIT] = sign_init;
    ours.functions[SIGN] = sign;
    ours.functions[GENERATE_KEY] = generate_key;
    ours.functions[GENERATE_KEY_PAIR] = generate_key_pair;
    *list = &ours;
    return 0;
}
