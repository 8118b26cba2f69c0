// Three real hubs from `cresset-testnet`, driven through their command lines.
import { execFile } from "node:child_process";
import { writeFile } from "node:fs/promises";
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

const testnet = async (...parameters) => (await run(program("cresset-testnet"), parameters)).stdout;

/** One entry of `hubs` in the output of `cresset-testnet up --json`, with its fields. */
class Hub {
  constructor(network, entry) {
    Object.assign(this, entry, { network });
  }

  /** Runs `cresset --json ...` and returns its answer. */
  async cresset(...parameters) {
    const { stdout } = await run(program("cresset"), ["--config", this.config, "--json", ...parameters]);
    return JSON.parse(stdout);
  }

  /** Runs a command as another Unix user, which needs root. */
  async cressetAsColleague(...parameters) {
    const colleague = ["--reuid", "65534", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"];
    const { stdout } = await run("setpriv", [...colleague, program("cresset"), "--config", this.config, "--json", ...parameters]);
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

  /** Stops the hub. */
  stop() {
    return testnet("hub", "--dir", this.network, this.country, "stop");
  }

  /** Adds to the end of the configuration, at first `[console]`, and makes the hub read it. */
  reconfigure(text) {
    return testnet("hub", "--dir", this.network, this.country, "configure", text);
  }
}

/** Starts the hubs of Austria, Luxembourg and Estonia with these accounts, each as `NAME OPTIONS`. */
export const up = (...accounts) => upWith(...accounts.map((account) => `--account=${account}`));

/** The same with any options of `cresset-testnet up`. */
export async function upWith(...options) {
  const directory = join(tmpdir(), `cresset-console-${process.pid}`);
  const { hubs } = JSON.parse(await testnet("up", "--json", "--dir", directory, ...options));
  const [at, lu, ee] = hubs.map((entry) => new Hub(directory, entry));
  const changeRoster = (...changes) => testnet("roster", "--dir", directory, "--", ...changes);
  return { at, lu, ee, changeRoster, down: () => testnet("down", "--dir", directory) };
}

/** Starts another consortium, with hubs in Sweden and Finland. */
export async function upPartner() {
  const directory = join(tmpdir(), `cresset-console-${process.pid}-partner`);
  const { hubs } = JSON.parse(await testnet("up", "--json", "--dir", directory, "--countries", "SE,FI"));
  return { se: new Hub(directory, hubs[0]), down: () => testnet("down", "--dir", directory) };
}
