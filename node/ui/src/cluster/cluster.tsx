/** The cluster page: problems, members, regions, models, queue, plots, settings and audit log. */

import { useEffect } from "preact/hooks";
import { may } from "../access";
import { whileVisible } from "../parts/visible";
import { t } from "../texts";
import { AttentionPanel } from "./attention-panel";
import { ConfigPanel, HistoryPanel } from "./config-panel";
import { Confirmation } from "./confirm";
import { MembersPanel } from "./members-panel";
import { ModelsPanel } from "./models-panel";
import { PlotsPanel } from "./plots-panel";
import { QueuePanel } from "./queue-panel";
import { RegionsPanel } from "./regions-panel";
import { everyMs, tick } from "./state";
import { Summary } from "./summary";
import { TrailPanel } from "./trail-panel";

export function ClusterPage() {
  useEffect(() => whileVisible(tick, everyMs), []);
  return (
    <div class="cluster">
      <h1 class="visually-hidden">{t.value.clusterTitle}</h1>
      <Summary />
      <AttentionPanel />
      <MembersPanel />
      <RegionsPanel />
      <ModelsPanel />
      <div class="halves">
        <QueuePanel />
        {may("generate") && <PlotsPanel />}
      </div>
      <ConfigPanel />
      <div class="halves">
        <HistoryPanel />
        <TrailPanel />
      </div>
      <Confirmation />
    </div>
  );
}
