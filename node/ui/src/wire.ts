/** Names for the API's types. `npm run types` generates `openapi.d.ts` from the OpenAPI document. */

import type { components } from "./openapi";

export type Schemas = components["schemas"];

/** Seeds have 64 bits, so they are strings here: see `parse` in api.ts. */
export type Picture = Omit<Schemas["Image"], "seed"> & { seed: string };
export type Job = Omit<Schemas["Job"], "seed" | "images"> & { seed: string; images: Picture[] };
export type JobList = Omit<Schemas["Jobs"], "jobs"> & { jobs: Job[] };
export type Order = Omit<Schemas["JobRequest"], "seed"> & { seed?: string };

export type Detail = Schemas["Details"][number];
export type Level = Exclude<Schemas["FindingLevel"], "unknown">;
export type Models = Schemas["ModelRegistry"];
export type Imported = Omit<Schemas["ImportedParameters"], "request"> & { request?: Order };
export type RolloutPlan = Pick<Rollout, "share_percent" | "soak_s" | "manual">;
export type Uploaded = Schemas["Upload"];

export type Cluster = Schemas["Cluster"];
export type Config = Schemas["Config"];
export type ConfigVersion = Schemas["ConfigVersion"];
export type Finding = Schemas["Finding"];
export type Findings = Schemas["Findings"];
export type ListSetting = Schemas["ListSetting"];
export type Member = Schemas["Member"];
export type ModelVersion = Schemas["ModelVersion"];
export type NodeModel = Schemas["NodeModel"];
export type Phase = Schemas["Phase"];
export type ProbeImage = Schemas["ProbeImage"];
export type Progress = Schemas["Progress"];
export type Queue = Schemas["Queue"];
export type Region = Schemas["Region"];
export type Regions = Schemas["Regions"];
export type Rollout = Schemas["Rollout"];
export type RolloutPhase = Schemas["RolloutPhase"];
export type Setting = Schemas["Setting"];
export type SettingChange = Schemas["SettingChange"];
export type SettingValue = Schemas["SettingValue"];
export type Takes = Schemas["Capabilities"];
export type TrailRecord = Schemas["AuditRecord"];
export type WorkerHealth = Schemas["WorkerHealth"];
