// Three real hubs, driven through their command lines.
import { execFile } from "node:child_process";
import { appendFile, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { promisify } from "node:util";

/** For anything that is waited for; generous, because the machine may be busy. */
export const DEADLINE_MS = 120_000;

export const run = promisify(execFile);
const program = (name) => join(process.env.CRESSET_BIN, name);

/** Polls until `check` returns something true, and returns that. */
export async function eventually(what, check) {
  const deadline = Date.now() + DEADLINE_MS;
  for (;;) {
    let reason = "";
    const result = await check().catch((error) => void (reason = `: ${error.message}`));
    if (result) return result;
    if (Date.now() > deadline) throw new Error(`gave up waiting until ${what}${reason}`);
    await pause(100);
  }
}

class Hub {
  constructor(site) {
    this.directory = site.directory;
    this.pid = site.pid;
    this.config = join(site.directory, "cresset.toml");
  }

  /** Runs `cresset --json ...` and returns its answer. */
  async cresset(...parameters) {
    const { stdout } = await run(program("cresset"), ["--config", this.config, "--json", ...parameters]);
    return JSON.parse(stdout);
  }

  /** Writes a file into the hub's folder and returns its path. */
  async write(name, content) {
    const path = join(this.directory, name);
    await writeFile(path, typeof content === "string" ? content : JSON.stringify(content));
    return path;
  }

  /** Waits until the hub has an object. */
  receive(uuid) {
    return eventually(`${uuid} arrives`, () => this.cresset("show", uuid));
  }

  /** Adds to the end of the configuration, at first `[console]`, and makes the hub read it. */
  async reconfigure(text) {
    await appendFile(this.config, text);
    process.kill(this.pid, "SIGHUP");
  }
}

/** Starts the hubs of Austria, Luxembourg and Estonia. */
export async function up() {
  const scratch = await mkdtemp(join(tmpdir(), "cresset-console-"));
  const directory = join(scratch, "net");
  await run(program("cresset-testnet"), ["up", "--dir", directory]);
  const [at, lu, ee] = JSON.parse(await readFile(join(directory, "testnet.json"))).hubs.map((site) => new Hub(site));
  const down = async () => {
    await run(program("cresset-testnet"), ["down", "--dir", directory]);
    await rm(scratch, { recursive: true });
  };
  return { at, lu, ee, down };
}
