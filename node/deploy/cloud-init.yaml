#cloud-config
# Turns a Debian or Ubuntu machine with NVIDIA's driver and CUDA libraries into a worker.
# Replace the token, the package's URL and its SHA-256. See docs/reference/services.md.
write_files:
  - path: /etc/atelier/worker.token
    permissions: "0600"
    content: atw_REPLACE
  - path: /etc/atelier/worker.environment
    permissions: "0600"
    content: |
      # Fail instead of falling back to the CPU.
      ATELIER_ENGINE_BACKEND=cuda
  - path: /etc/systemd/system/atelier-worker.service.d/power-off.conf
    content: |
      # Stop paying for a machine whose worker keeps exiting.
      [Unit]
      StartLimitIntervalSec=1h
      StartLimitBurst=5
      StartLimitAction=poweroff
      [Service]
      RestartPreventExitStatus=
runcmd:
  - set -e
  - curl -fsSL --retry 5 -o /root/atelier.deb https://files.example.com/atelier.deb
  - echo 'SHA256_REPLACE  /root/atelier.deb' | sha256sum --check
  - apt-get -o DPkg::Lock::Timeout=300 install -y /root/atelier.deb
  - systemctl enable --now --no-block atelier-worker
