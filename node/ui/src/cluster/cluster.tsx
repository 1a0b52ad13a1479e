/** The Cluster page: its panels, and the sources that they read. */

import { may } from "../access";
import { PoolsPanel } from "../pools/panel";
import { t } from "../texts";
import { AttentionPanel } from "./attention-panel";
import { Confirmation } from "./confirm";
import { EventsPanel } from "./events-panel";
import { MembersPanel } from "./members-panel";
import { ModelsPanel } from "./models-panel";
import { PlotsPanel } from "./plots-panel";
import { QueuePanel } from "./queue-panel";
import { RegionsPanel } from "./regions-panel";
import { ScalingPanel } from "./scaling-panel";
import {
  cluster, config, ended, events, findings, inventory, models, queue, regions, running,
  scaling, trail, useSources,
} from "./state";
import { Summary } from "./summary";
import { TrailPanel } from "./trail-panel";
import { UsagePanel } from "./usage-panel";
import { WorkersPanel } from "./workers-panel";

export function ClusterPage() {
  useSources([
    cluster, models, regions, queue, scaling, events, trail, findings, inventory,
    may("generate") && running, may("generate") && ended, may("admin") && config,
  ]);
  return (
    <div class="cluster">
      <h1 class="visually-hidden">{t.value.clusterTitle}</h1>
      <Summary />
      <AttentionPanel />
      <MembersPanel />
      <WorkersPanel />
      <PoolsPanel />
      <RegionsPanel />
      <ModelsPanel />
      <div class="halves">
        <QueuePanel />
        {may("generate") && <PlotsPanel />}
      </div>
      <div class="halves">
        <ScalingPanel />
        <UsagePanel />
      </div>
      <EventsPanel />
      <TrailPanel />
      <Confirmation />
    </div>
  );
}
