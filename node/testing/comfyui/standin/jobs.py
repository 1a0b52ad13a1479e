"""The queue and the history as `/api/jobs` shows them. Only files under `images` are counted."""

from . import Json
from .prompt import Prompt

STATUSES = {
    "execution_success": "completed",
    "execution_error": "failed",
    "execution_interrupted": "cancelled",
}


def unfinished(prompt: Prompt, status: str) -> Json:
    return common(prompt.item(), status, 0)


def finished(entry: Json) -> Json:
    """Summarises a history entry."""
    (_, start), *_, (verdict, end) = entry["status"]["messages"]
    files = [
        file | {"nodeId": id, "mediaType": "images"}
        for id, output in entry["outputs"].items()
        for file in output.get("images", [])
    ]
    job = common(entry["prompt"], STATUSES[verdict], len(files))
    job |= {"execution_start_time": start["timestamp"], "execution_end_time": end["timestamp"]}
    if verdict == "execution_error":
        job["execution_error"] = end
    if files:
        job["preview_output"] = min(files, key=lambda file: file["type"] != "output")
    return job


def detailed(entry: Json) -> Json:
    _, _, graph, extra_data, _ = entry["prompt"]
    return finished(entry) | {
        "outputs": entry["outputs"],
        "execution_status": entry["status"],
        "workflow": {"prompt": graph, "extra_data": extra_data},
    }


def common(item: list, status: str, files: int) -> Json:
    number, id, _, extra_data, _ = item
    job = {"id": id, "status": status, "priority": number, "create_time": extra_data["create_time"]}
    if workflow_id := extra_data.get("extra_pnginfo", {}).get("workflow", {}).get("id"):
        job["workflow_id"] = workflow_id
    return job | {"outputs_count": files, "previewable_outputs_count": files}
