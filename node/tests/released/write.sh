#!/usr/bin/env bash
# Writes a small data directory, a backup directory, a bucket and the responses that they must give, with a released build:
#   write.sh ATELIERD ATELIER OUT.tar.gz
# It needs root, for chattr, and `.ci/setup comfyui`. Run it once for each release, and only with that release's programs.
set -euo pipefail
daemon=$(realpath "$1") cli=$(realpath "$2") archive=$(realpath "$3")
checkout=$(realpath "$(dirname "$0")/../../..")
api=http://127.0.0.1:28860/api/v1
work=$(mktemp -d)
cd "$work"
mkdir -p backups bucket comfyui/{input,custom_nodes}
# The data directory links to the model's files, and must not name the checkout.
cp -r "$checkout/node/diffusion/toy/model" model
# The audit log would name the user.
unset USER
export ATELIER_CLUSTER_TOKEN=the-token-of-a-released-cluster-1
"$daemon" start --node 1 --cluster test --data data --model model --log warn \
  --http 127.0.0.1:28860 --grpc 127.0.0.1:28861 --set backup.directory=backups \
  --set storage.url="file://$work/bucket" --set backup.storage=true &
trap 'kill $(jobs -p) 2>/dev/null || true; chattr -R -i bucket; rm -rf "$work"' EXIT

export ATELIER_ENDPOINTS=http://127.0.0.1:28861
atelier() { "$cli" "$@" >/dev/null; }
field() { python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1"; }
# Submits a job under an idempotency key, records the request and prints the job's id.
submit() {
  local body="{\"width\": 64, \"height\": 64, \"steps\": 2, \"seed\": 7, $3}"
  echo "{\"key\": \"$1\", \"tenant\": \"$2\", \"body\": $body}" >"expected/$1.request"
  curl -fsS "$api/jobs" -H "Idempotency-Key: $1" -H "X-Tenant: $2" --json "$body" | field id | tee "expected/$1.id"
}
# Submits a workflow that saves one image of a color, or $3 of them, and prints the job's id.
run_workflow() {
  local image="{\"width\": 64, \"height\": 64, \"batch_size\": ${3:-1}, \"color\": $1}"
  curl -fsS "$api/workflows" --json @- <<END | field id
{"pool": "comfy", "wait": $2, "workflow": {
  "1": {"class_type": "EmptyImage", "inputs": $image},
  "2": {"class_type": "SaveImage", "inputs": {"images": ["1", 0], "filename_prefix": "plain"}}}}
END
}

mkdir expected
curl -fs --retry 60 --retry-all-errors --retry-delay 1 "${api%/api/v1}/readyz" >/dev/null
sleep 3 # The feature level rises after the start.
# The longest retention, ten years.
atelier config set jobs.attempts_max=5 retention.age_s=315360000 webhooks.allow=http://127.0.0.1:1/
cat=$(submit cat default '"prompt": "a cat on a blue background", "wait": true')
submit pair studio '"prompt": "蓝色背景上的猫", "count": 2, "priority": 8, "wait": true' >/dev/null
"$cli" key create shop --role generate >expected/shop.key
"$cli" key create trial --role generate --jobs-per-minute 60 --images-per-day 3 >expected/trial.key
python3 - <<'END'
import glob, json, math, struct

def write(path, shapes, value):
    """Writes tensors of one value, which compress well."""
    head, data = {}, b""
    for name, shape in shapes.items():
        start, data = len(data), data + struct.pack("<f", value) * math.prod(shape)
        head[name] = {"dtype": "F32", "shape": shape, "data_offsets": [start, len(data)]}
    head = json.dumps(head).encode()
    open(path, "wb").write(struct.pack("<Q", len(head)) + head + data)

lora = "transformer.layers.0.attention.to_v.lora_%s.weight"
write("ink.safetensors", {lora % "A": [1, 192], lora % "B": [192, 1]}, 0.1)

# ControlNet Union 1.0 with one layer: copies of the model's blocks, and two projections.
shapes = {}
for path in glob.glob("model/transformer/*.safetensors"):
    file = open(path, "rb")
    for name, tensor in json.loads(file.read(*struct.unpack("<Q", file.read(8)))).items():
        if name.startswith(("all_x_embedder.", "noise_refiner.", "layers.0.")):
            shapes["control_" + name] = tensor["shape"]
for name in "control_layers.0.before_proj", "control_layers.0.after_proj":
    shapes |= {name + ".weight": [192, 192], name + ".bias": [192]}
write("edges.safetensors", shapes, 0.001)
END
atelier lora add ink ink.safetensors
atelier controlnet add edges edges.safetensors
"$cli" controlnet list --format json | grep -o '[0-9a-f]\{64\}' >expected/edges.digest
# After its purge, only the bucket has this job.
kept=$(curl -fsS "$api/jobs" --json '{"prompt": "an owl", "steps": 2, "keep": true, "wait": true}' | field id)
until [ "$(curl -fsS "$api/jobs/$kept" | field archive)" = archived ]; do sleep 1; done
curl -fsS "$api/jobs/$kept/images/0" >expected/kept.image
echo "$kept" >expected/kept.id
atelier job purge "$kept" --yes
rm "data/artifacts/$(curl -fsS "$api/jobs/$kept" | grep -o '[0-9a-f]\{64\}' | head -1)"
# A file in place of the tenant's folder makes archiving fail, so this star stays as without a bucket.
obstacle=$(echo bucket/results/cluster-*)/gallery
touch "$obstacle"
submit star gallery '"prompt": "a fox", "keep": true, "wait": true' >/dev/null
# Nothing listens on that port.
submit webhook default '"prompt": "a bear", "webhook": "http://127.0.0.1:1/", "wait": true' >/dev/null
"$cli" webhook secret --tenant default >expected/webhook.secret
PYTHONPATH="$checkout/node/testing/comfyui" "$checkout/target/tmp/python/comfyui/bin/python3" -B -m standin \
  --port 28864 --base-directory comfyui &
atelier pool add comfy --protocol comfyui
"$cli" worker token rented --pool comfy >expected/worker.token
"$daemon" worker --token-file expected/worker.token --data pool-worker --log warn --http 127.0.0.1:28865 \
  --upstream http://127.0.0.1:28864 --protocol comfyui --serves comfy &
workflow=$(run_workflow 255 true | tee expected/workflow.id)
curl -fsS "$api/jobs/$workflow/images/0" >expected/workflow.image
# More than 64 files are packed.
packed=$(run_workflow 16711680 true 65 | tee expected/packed.id)
curl -fsS "$api/jobs/$packed/outputs/64" >expected/packed.image
# One erasure completes. The other cannot delete its tenant's kept result, so it is still in progress.
for tenant in erased erasing; do
  job=$(submit "$tenant" "$tenant" "\"prompt\": \"a secret of $tenant\", \"keep\": true, \"wait\": true")
  until [ "$(curl -fsS "$api/jobs/$job" | field archive)" = archived ]; do sleep 1; done
  rm "expected/$tenant.request"
done
atelier erase --tenant erased --yes
chattr -R +i bucket/results/cluster-*/erasing
! atelier erase --tenant erasing --yes --timeout 5s || exit 1
# What came before is in the snapshot, and what follows is in the log.
atelier cluster snapshot
input=$(curl -fsS "$api/jobs/$cat/images/0" | curl -fsS "$api/artifacts" --data-binary @- | field digest)
submit edit studio "\"prompt\": \"a dog\", \"image\": \"$input\", \"strength\": 0.5, \"wait\": true" >/dev/null
atelier queue pause
curl -fsS -X DELETE "$api/jobs/$(submit cancelled default '"prompt": "a bird"')" >/dev/null
submit queued default "\"prompt\": \"a fish\", \"image\": \"$input\", \"strength\": 0.5" >/dev/null
run_workflow 65280 false >expected/queued-workflow.id
# No job uses the second upload. The first has lost its name when its job runs.
upload() { curl -fsS "${api%/api/v1}/upload/image" -F "image=@$1;filename=photo.png" -F overwrite=true >/dev/null; }
upload expected/workflow.image
curl -fsS "$api/workflows" --json @- <<END | field id >expected/queued-upload.id
{"pool": "comfy", "workflow": {
  "1": {"class_type": "LoadImage", "inputs": {"image": "photo.png"}},
  "2": {"class_type": "SaveImage", "inputs": {"images": ["1", 0], "filename_prefix": "copy"}}}}
END
upload expected/kept.image
# A client that disconnects cancels its job, with a stored reason.
curl -s --max-time 1 "${api%/api/v1}/sdapi/v1/txt2img" --json '{"prompt": "a cow", "width": 64, "height": 64}' || true
until [ "$(curl -fsS "$api/jobs?phase=cancelled" | grep -o '"prompt"' | wc -l)" = 2 ]; do sleep 1; done
# The pool's worker never leaves, so the data directory and the backups have its record.
atelier cluster backup

for path in jobs config config/history scaling; do curl -fsS "$api/$path" >"expected/${path//\//-}.json"; done
curl -fsS "$api/usage?daily=true" >expected/usage.json
for image in cat/0 pair/0 pair/1 edit/0; do
  id=$(cat "expected/${image%/*}.id")
  curl -fsS "$api/jobs/$id/images/${image#*/}" >"expected/$id-${image#*/}.png"
done
# Killed, so that the journal and the log still hold what a clean stop would have moved.
kill -9 $(jobs -p)
wait
rm "$obstacle"
chattr -R -i bucket
# Each is a file of the bundled model, which the test puts back.
find bucket/models/blobs -name 0 -size +100k -not -path "*/$(cat expected/edges.digest)/*" -delete
tar --sparse --owner=0 --group=0 -czf "$archive" data backups bucket expected
