apiVersion: v2
name: quoin
description: Replicated block storage, with disks that follow their pods
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.32.0-0"
keywords: [storage, csi, block]
