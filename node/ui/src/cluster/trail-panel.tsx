/** Who did what to the cluster, newest first. */

import { clusterNow } from "../api";
import { moment } from "../format";
import { locale, t } from "../texts";
import { Panel, Table } from "./panel";
import { trail } from "./state";

export function TrailPanel() {
  if (trail.seen.value.data?.records.length === 0) return null;
  const head = [t.value.when, t.value.act, t.value.who, t.value.why].map((name) => (
    <th key={name} scope="col">{name}</th>
  ));
  return (
    <Panel id="trail" title={t.value.trailTitle} source={trail} folds>
      {({ records }) => (
        <Table label={t.value.trailTitle} head={<>{head}<th scope="col" class="number spare">{t.value.logIndex}</th></>} listed>
          {records.map((record) => (
            <tr key={record.log_index}>
              <td class="fixed" data-name={t.value.when}>{moment(record.at_ms, clusterNow(), locale.value)}</td>
              <td data-name={t.value.act}>{t.value.saidByPeer(record.act)}</td>
              <td data-name={t.value.who}>{record.who || t.value.none}</td>
              <td data-name={t.value.why}>{record.why || t.value.none}</td>
              <td class="number spare">{record.log_index}</td>
            </tr>
          ))}
        </Table>
      )}
    </Panel>
  );
}
