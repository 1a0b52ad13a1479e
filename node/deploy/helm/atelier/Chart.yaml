apiVersion: v2
name: atelier
description: A text-to-image cluster of small voters and ephemeral GPU workers
type: application
version: 0.5.0
# StatefulSet ordinals that start at 1.
kubeVersion: ">=1.27.0-0"
