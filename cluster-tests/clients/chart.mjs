// Renders the Helm chart, and runs the containers of the result as processes on loopback.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, createWriteStream, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { parseAllDocuments } from "yaml";
import { freePort } from "./port.mjs";

const repository = fileURLToPath(new URL("../..", import.meta.url));
export const tools = join(repository, "target/tools");
export const chart = join(repository, "charts/dunlin");
// Not the one on the PATH, whose version is unknown.
export const helm = [process.env.HELM, join(tools, "helm")].find((file) => file && existsSync(file));
export const withoutHelm = !helm && "helm is not installed; run scripts/prerequisites, or set HELM to its path";
// Helm reads no settings of the user. It ends so soon that collecting garbage only costs time.
const env = { PATH: process.env.PATH, HOME: "/nonexistent", KUBECONFIG: "/dev/null", GOGC: "off" };

/** Runs helm, and returns what it prints. */
export async function run(...words) {
  const { stdout } = await promisify(execFile)(helm, words, { env, maxBuffer: 1 << 26 });
  return stdout;
}

/** Parses YAML as Kubernetes does, for which 0440 is an octal number. */
export const parse = (text) => parseAllDocuments(text, { version: "1.1" }).map((document) => document.toJS()).filter(Boolean);

/** The text that the chart renders with these value files and values. */
export function render({ files = [], values = {}, from = chart, more = [] } = {}) {
  const named = files.flatMap((file) => ["--values", join(chart, file)]);
  const set = Object.entries(values).flatMap(([key, value]) => ["--set-json", `${key}=${JSON.stringify(value)}`]);
  return run("template", "test", from, ...named, ...set, ...more);
}

export const objects = async (options) => parse(await render(options));
export const find = (all, kind, name) => all.find((object) => object.kind === kind && object.metadata.name === `test-dunlin-${name}`);
/** The text of a key of a Secret. */
export const decoded = (secret, key) => Buffer.from(secret.data[key], "base64").toString();

export const read = (file) => readFileSync(join(chart, file), "utf8");
/** A Secret with these texts. */
export const secret = (name, texts) => {
  const data = Object.fromEntries(Object.entries(texts).map(([key, text]) => [key, Buffer.from(text).toString("base64")]));
  return { kind: "Secret", metadata: { name }, data };
};

/** A folder that is removed after the test. */
export function temporary(t) {
  const folder = mkdtempSync(join(tmpdir(), "dunlin-chart-"));
  t.after(() => rmSync(folder, { recursive: true }));
  return folder;
}

/** A copy of the chart in which one file is changed. */
export function copy(t, file, change) {
  const folder = temporary(t);
  cpSync(chart, folder, { recursive: true });
  const changed = change(read(file));
  assert.notEqual(changed, read(file));
  writeFileSync(join(folder, file), changed);
  return folder;
}

/** A machine that runs pods as processes. Each pod has its own files, and ports of loopback in place of an address. */
export class Machine {
  #folder = mkdtempSync(join(tmpdir(), "dunlin-chart-"));
  #objects;
  #ports = new Map();
  #running = [];

  /** `objects` are those that the chart has rendered, and Secrets that it expects. */
  constructor(objects) {
    this.#objects = objects;
  }

  /** The address of a port of a pod: `127.0.0.1:PORT`. */
  async address(pod, port) {
    const key = `${pod}:${port}`;
    if (!this.#ports.has(key)) this.#ports.set(key, await freePort());
    return `127.0.0.1:${this.#ports.get(key)}`;
  }

  /** Arguments and environment of the only container of a pod. Its volumes are written to files. */
  async container(template, pod) {
    const [container] = template.spec.containers;
    /** Replaces addresses by those of this machine. */
    const located = async (text) => {
      let result = text;
      for (const [host, of, port] of text.matchAll(/([\w-]+-\d+)\.[\w-]+\.default\.svc\.cluster\.local\.:(\d+)/g)) {
        result = result.replace(host, await this.address(of, port));
      }
      for (const [any, port] of text.matchAll(/0\.0\.0\.0:(\d+)/g)) result = result.replace(any, await this.address(pod, port));
      return result;
    };
    const mounts = [];
    for (const { name, mountPath } of container.volumeMounts ?? []) {
      const folder = join(this.#folder, pod, mountPath);
      mkdirSync(folder, { recursive: true });
      mounts.push([mountPath, folder]);
      const volume = template.spec.volumes?.find((volume) => volume.name === name) ?? {};
      for (const [file, text] of Object.entries(this.#files(volume, template))) {
        mkdirSync(dirname(join(folder, file)), { recursive: true });
        const paths = text.replace(/(?<=file:|file = ")\//g, `${join(this.#folder, pod)}/`);
        writeFileSync(join(folder, file), await located(paths));
      }
    }
    const variables = {};
    const placed = async (text) => {
      let result = await located(`${text}`.replace(/\$\((\w+)\)/g, (whole, name) => variables[name] ?? whole));
      for (const [inside, outside] of mounts) result = result.replace(new RegExp(`(^|=)${inside}(?=/|$)`), `$1${outside}`);
      return result;
    };
    for (const { name, value, valueFrom } of container.env ?? []) {
      variables[name] = await placed(value ?? this.#value(valueFrom, template, pod));
    }
    const words = [];
    for (const word of container.args) words.push(await placed(word));
    return { words, variables };
  }

  #named(kind, name) {
    const found = this.#objects.find((object) => object.kind === kind && object.metadata.name === name);
    if (!found) throw new Error(`there is no ${kind} ${name}`);
    return found;
  }

  #files({ secret, configMap, downwardAPI, projected }, template) {
    if (projected) return Object.assign({}, ...projected.sources.map((source) => this.#files(source, template)));
    if (configMap) return this.#named("ConfigMap", configMap.name).data;
    if (downwardAPI) return Object.fromEntries(downwardAPI.items.map(({ path, fieldRef }) => [path, this.#value({ fieldRef }, template)]));
    if (!secret) return {};
    const { data } = this.#named("Secret", secret.secretName ?? secret.name);
    const items = secret.items ?? Object.keys(data).map((key) => ({ key, path: key }));
    return Object.fromEntries(items.map(({ key, path }) => [path, Buffer.from(data[key], "base64").toString()]));
  }

  #value({ fieldRef, secretKeyRef, resourceFieldRef }, template, pod) {
    if (secretKeyRef?.optional && !this.#objects.some(({ metadata }) => metadata.name === secretKeyRef.name)) return "";
    if (secretKeyRef) return decoded(this.#named("Secret", secretKeyRef.name), secretKeyRef.key);
    if (resourceFieldRef) return "1";
    if (fieldRef.fieldPath === "metadata.name") return pod;
    if (fieldRef.fieldPath === "spec.nodeName") return `machine-of-${pod}.example.com`;
    const [, field, key] = fieldRef.fieldPath.match(/^metadata\.(\w+)\['(.*)'\]$/);
    return template.metadata[field]?.[key] ?? "";
  }

  /** Starts a container. */
  async start(program, template, pod) {
    const { words, variables } = await this.container(template, pod);
    const log = join(this.#folder, `${pod}.log`);
    const child = spawn(program, words, { env: variables, stdio: ["ignore", "pipe", "pipe"] });
    for (const output of [child.stdout, child.stderr]) output.pipe(createWriteStream(log, { flags: "a" }), { end: false });
    this.#running.push(child);
    return { child, log: () => readFileSync(log, "utf8").slice(-4000) };
  }

  /** Ends all processes, the last one first, and removes their files. */
  async stop() {
    for (const child of this.#running.reverse()) {
      if (child.exitCode !== null || child.signalCode !== null) continue;
      child.kill("SIGKILL");
      await once(child, "exit");
    }
    rmSync(this.#folder, { recursive: true, force: true });
  }
}
