/**
 * Typed calls of this peer. Every refusal is an `ApiError`, whatever its shape on the wire.
 *
 * Reads that are repeated ask with `stale=1`: they are answered while no leader is, which is when they are needed.
 */

import { signal } from "@preact/signals";
import { authorization, noticeStatus, type Caller } from "./access";
import { atNode, leaveIfFailed, movedTo, noteNodes } from "./nodes";
import type {
  Cluster, Config, ConfigVersion, Detail, Findings, Job, JobList, Member, Models, Order, Phase, Imported, Schemas,
  Queue, Regions, RolloutPlan, SettingValue, Takes, TrailRecord, Uploaded,
} from "./wire";

/** Puts a path below the page's own, since a proxy may serve both under a prefix. */
export function underPrefix(path: string): string {
  return (globalThis.location?.pathname ?? "").replace(/\/+[^/]*$/, "").replace(/^\/+/, "/") + path;
}

/** For a read; a peer that is silent for longer is told as silent. */
const READ_MS_MAX = 8_000;
/** For a write: it is held over an election. */
const WRITE_MS_MAX = 40_000;
/** For a picture: 64 MiB over a slow line. */
const PICTURE_MS_MAX = 300_000;
const WHO_AM_I = "/api/v1/auth/whoami";

/** The peer that answered last, by its id; 0 before the first answer. */
export const servedBy = signal(0);
/** Whether the last call got an answer of any kind. */
export const reachable = signal(true);
/** How far the peer's clock is ahead of this machine's: ages are told by the cluster's clock. */
export const clockAheadMs = signal(0);

export type Refusal =
  /** No answer at all. */
  | "unreachable"
  /** This peer's version knows no such call. */
  | "missing"
  /** Refused, in the peer's words. */
  | "refused";

/** A call that did not do what it was to do. */
export class ApiError extends Error {
  constructor(
    readonly refusal: Refusal,
    message: string,
    readonly status = 0,
    /** Seconds after which it is worth trying again; null: not by itself. */
    readonly retryAfterS: number | null = null,
    /** The kind of a refusal, in the peer's word for programs; empty where it has none. */
    readonly code = "",
    /** The message as codes; empty if the node sent none. */
    readonly details: Detail[] = [],
  ) {
    super(message);
  }
}

/** Reads JSON; seeds above 2^53 keep every digit. A prompt cannot be mistaken: its quotes are escaped. */
export function parse<T>(text: string): T {
  return JSON.parse(text.replace(/"seed":(\d+)/g, '"seed":"$1"')) as T;
}

/** What a refusal says, in the shape of `/api/v1` or of `/sdapi/v1`. */
export function messageOf(body: unknown, status: number): string {
  if (typeof body === "object" && body !== null) {
    const { error, detail } = body as { error?: unknown; detail?: unknown };
    if (typeof error === "object" && error !== null && "message" in error) return String(error.message);
    if (typeof detail === "string") return detail;
    if (Array.isArray(detail)) return detail.map((one: { msg?: string }) => one.msg ?? "").join("; ");
  }
  return `HTTP ${status}`;
}

/** The word for programs beside it. */
export function codeOf(body: unknown): string {
  if (typeof body !== "object" || body === null) return "";
  const { error, detail } = body as { error?: unknown; detail?: unknown };
  if (typeof error === "string") return error;
  if (typeof error === "object" && error !== null && "code" in error) return String(error.code);
  // `/sdapi/v1` lists the faults of a request, and has no word for that.
  return Array.isArray(detail) ? "invalid_argument" : "";
}

/** The codes of an error of `/api/v1`. */
function detailsOf(body: unknown): Detail[] {
  const details = (body as { error?: { details?: unknown } } | null)?.error?.details;
  return Array.isArray(details) ? (details as Detail[]) : [];
}

/** `Retry-After` in seconds; dates are not written by peers, so they count as none. */
export function retryAfter(header: string | null): number | null {
  const seconds = header === null ? NaN : Number(header);
  return Number.isFinite(seconds) && seconds >= 0 ? Math.ceil(seconds) : null;
}

type Options = RequestInit & { headers?: Record<string, string> };

/** If the node has failed, the page moves to another, and repeats there what is safe to repeat. */
export async function call<T>(path: string, options: Options = {}, within = READ_MS_MAX): Promise<T> {
  const node = movedTo.peek();
  try {
    return await callOnce<T>(path, options, within);
  } catch (error) {
    const hasFailed = error instanceof ApiError && (error.refusal === "unreachable" || error.status === 503);
    const isRepeatable = (options.method ?? "GET") === "GET" || "idempotency-key" in (options.headers ?? {});
    if (hasFailed && (await leaveIfFailed(node)) && isRepeatable) return callOnce(path, options, within);
    throw error;
  }
}

async function callOnce<T>(path: string, options: Options, within: number): Promise<T> {
  const node = movedTo.peek();
  let response: Response;
  let text: string;
  try {
    const headers = { ...authorization(), ...options.headers };
    response = await fetch(atNode(underPrefix(path)), { ...options, headers, signal: AbortSignal.timeout(within) });
    text = await response.text();
  } catch (error) {
    if (movedTo.peek() === node) reachable.value = false;
    throw new ApiError("unreachable", String(error), 0, 2);
  }
  // A key that is only being tried says nothing about the current one.
  if (!options.headers?.["authorization"]) noticeStatus(response.status);
  if (response.ok && path === WHO_AM_I) noteNodes(response.headers.get("x-atelier-nodes"));
  const served = response.headers.get("x-served-by");
  if (served) servedBy.value = Number(served);
  const date = Date.parse(response.headers.get("date") ?? "");
  // The header has whole seconds; a second and a half is no skew worth correcting.
  if (Number.isFinite(date)) clockAheadMs.value = Math.abs(date - Date.now()) > 1_500 ? date - Date.now() : 0;
  let body: unknown = null;
  try {
    body = parse(text);
  } catch {
    body = null;
  }
  // A proxy before a peer that is down answers in its own words.
  reachable.value = response.ok || body !== null;
  if (response.ok && body !== null) return body as T;
  // A path that the peer does not know is answered outside of what names the peer.
  const missing = body !== null && (response.status === 405 || (response.status === 404 && !served));
  const refusal = missing ? "missing" : body === null ? "unreachable" : "refused";
  const wait = retryAfter(response.headers.get("retry-after"));
  throw new ApiError(refusal, messageOf(body, response.status), response.status, wait, codeOf(body), detailsOf(body));
}

export function send<T>(method: string, path: string, body: unknown, headers: Record<string, string> = {}): Promise<T> {
  const all = { "content-type": "application/json", ...headers };
  return call<T>(path, { method, headers: all, body: JSON.stringify(body) }, WRITE_MS_MAX);
}

/** Now, by the cluster's clock. */
export function clusterNow(): number {
  return Date.now() + clockAheadMs.value;
}

/** A name for one order: sent again under it, by a person or by a proxy, it is the same job. */
export function newKey(): string {
  // randomUUID is there on secure origins alone, and peers are often reached by plain HTTP.
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return [...bytes].map((byte) => byte.toString(16).padStart(2, "0")).join("");
}

export function submit(order: Order, key: string): Promise<Job> {
  return send("POST", "/api/v1/jobs", order, { "idempotency-key": key });
}

/** Hands a picture over, for an order to name by its digest. */
export async function uploadPicture(picture: Blob): Promise<Uploaded> {
  const headers = { "content-type": picture.type };
  const body = await picture.arrayBuffer();
  return call("/api/v1/artifacts", { method: "POST", headers, body }, PICTURE_MS_MAX);
}

export function artifactUrl(digest: string): string {
  return underPrefix(`/api/v1/artifacts/${encodeURIComponent(digest)}`);
}

/** The bytes of a picture of this peer's. */
export async function getPicture(url: string, method = "GET"): Promise<Blob> {
  // The key replaces a signature, which may have expired.
  const unsigned = atNode(url.replace(/\?.*\bsignature=.*/, ""));
  let response: Response;
  try {
    response = await fetch(unsigned, { method, headers: authorization(), signal: AbortSignal.timeout(PICTURE_MS_MAX) });
    noticeStatus(response.status);
    if (response.ok) return await response.blob();
  } catch (error) {
    throw new ApiError("unreachable", String(error), 0, 2);
  }
  const body: unknown = await response.json().catch(() => null);
  throw new ApiError("refused", messageOf(body, response.status), response.status, null, codeOf(body), detailsOf(body));
}

/** Asks who the caller is, with the current key or with the given one. */
export function whoAmI(key = ""): Promise<Caller> {
  return call(WHO_AM_I, { headers: authorization(key) });
}

export function getJob(id: string): Promise<Job> {
  return call(`/api/v1/jobs/${encodeURIComponent(id)}?stale=1`);
}

export function cancelJob(id: string): Promise<Job> {
  return call(`/api/v1/jobs/${encodeURIComponent(id)}`, { method: "DELETE" }, WRITE_MS_MAX);
}

export function keepJob(id: string): Promise<Job> {
  return call(`/api/v1/jobs/${encodeURIComponent(id)}/keep`, { method: "POST" }, WRITE_MS_MAX);
}

export function listJobs(phases: Phase[], limit: number, after: string | null = null): Promise<JobList> {
  const query = new URLSearchParams({ phase: phases.join(","), limit: String(limit), stale: "1" });
  if (after) query.set("after", after);
  return call(`/api/v1/jobs?${query}`);
}

export function eventsUrl(ids: string[]): string {
  return atNode(underPrefix(`/api/v1/events?jobs=${ids.map(encodeURIComponent).join(",")}&previews=1`));
}

/** Reads how an image was generated, from its data: URL or from its copied parameters. */
export function importParameters(from: Schemas["ImportRequest"]): Promise<Imported> {
  return send("POST", "/api/v1/parameters", from);
}

export const getCluster = () => call<Cluster>("/api/v1/cluster");
export const getQueue = () => call<Queue>("/api/v1/queue?stale=1");
export const getConfig = () => call<Config>("/api/v1/config?stale=1");
export const getHistory = () => call<{ versions: ConfigVersion[] }>("/api/v1/config/history?stale=1");
export const getTrail = (limit: number) => call<{ records: TrailRecord[] }>(`/api/v1/trail?limit=${limit}&stale=1`);
export const getModels = () => call<Models>("/api/v1/models");
export const getCapabilities = () => call<Takes>("/api/v1/capabilities");
export const getRegions = () => call<Regions>("/api/v1/regions");
export const getFindings = () => call<Findings>("/api/v1/findings");

export function setConfig(set: Record<string, SettingValue | string | string[]>, version: number, why: string): Promise<Config> {
  return send("PATCH", "/api/v1/config", { set, expect_version: version, why });
}

export function pauseQueue(paused: boolean, why: string): Promise<Queue> {
  return send("POST", `/api/v1/queue/${paused ? "pause" : "resume"}`, { why });
}

export function drainMember(node: number, drains: boolean, why: string): Promise<Member> {
  return send("POST", `/api/v1/members/${node}/${drains ? "drain" : "resume"}`, { why });
}

/** 0: to whoever has come furthest. */
export function transferLeader(to: number): Promise<{ leader: number }> {
  return send("POST", "/api/v1/cluster/transfer-leader", { to });
}

export function startRollout(name: string, plan: RolloutPlan, why: string): Promise<Models> {
  return send("POST", "/api/v1/models/rollout", { name, ...plan, why });
}

export function promoteRollout(rollout: number, why: string): Promise<Models> {
  return send("POST", "/api/v1/models/promote", { rollout, why });
}

export function rollBack(rollout: number, why: string): Promise<Models> {
  return send("POST", "/api/v1/models/rollback", { rollout, why });
}
