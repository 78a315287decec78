name: Bug report
description: Quoin does something wrong, or not what the manual says.
body:
  - type: markdown
    attributes:
      value: >-
        Reports and their attachments are public. Never send keys, tokens or the data of volumes.
        For a vulnerability, follow `SECURITY.md` instead.
  - type: textarea
    id: what
    attributes:
      label: What happened?
      description: Give the commands, their output, the time, and what you expected.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `quoin --version`. During an upgrade, give both versions.
    validations:
      required: true
  - type: textarea
    id: setup
    attributes:
      label: Setup
      description: Your distribution, `uname -rm`, how you installed Quoin, and which clients use it.
  - type: textarea
    id: bundle
    attributes:
      label: Support bundle
      description: >-
        As an admin, run `quoin support-bundle --to bundle.tar.gz`, with `--volume NAME` if one volume is affected, and
        drop the file here. For Kubernetes, see "Ask for help" in `docs/failures/slow-volumes.md`.
        The bundle has the status, events, metrics, settings and the end of each log.
        **It reveals names, labels and addresses,** but no secrets or data of volumes. Look into it first.
        If you cannot publish it, paste what you can of `quoin status` and the logs.
