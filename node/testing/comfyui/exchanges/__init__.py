"""Records exchanges with a ComfyUI server, and compares another server with the recording."""
