{{/* The shares by their names, as JSON. Null removes one that earlier values had. */}}
{{- define "quoin.shares" -}}
{{- $shares := dict -}}
{{- range $name, $share := .Values.shares -}}
  {{- if $share -}}
    {{- $_ := set $shares $name $share -}}
  {{- end -}}
{{- end -}}
{{- toJson $shares -}}
{{- end -}}

{{/* The tag does not follow Quoin's version, so that an upgrade leaves the servers running. */}}
{{- define "quoin.shareImage" -}}
{{ .Values.shareImage.repository | default (print .Values.image.repository "-nfs") }}
{{- include "quoin.tagOrDigest" (list . .Values.shareImage (.Values.shareImage.tag | default "2")) }}
{{- end -}}

{{/* With the name `quoin`, the servers would fall under Quoin's own NetworkPolicy, and be admitted by it. */}}
{{- define "quoin.shareSelector" -}}
{app.kubernetes.io/name: quoin-nfs, app.kubernetes.io/component: share-{{ . }}}
{{- end -}}

{{/* A quantity such as 200Gi in bytes. */}}
{{- define "quoin.bytes" -}}
{{- $units := dict "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 -}}
{{- mul (regexFind "^[0-9]+" .) (get $units (regexFind "[A-Za-z]*$" .) | default 1) -}}
{{- end -}}

{{/* Takes a share's name and its values. Any change of the result restarts the server. */}}
{{- define "quoin.ganesha" -}}
NFS_CORE_PARAM {
    Protocols = 4;
    NFS_Port = 2049;
    Enable_UDP = false;
    Enable_NLM = false;
    Enable_RQUOTA = false;
    Clustered = false;
    Plugins_Dir = /usr/lib;
    {{- /* File handles must stay valid when the volume comes back under another device number. */}}
    fsid_device = false;
    {{- /* That would take the capability SYS_RESOURCE. */}}
    Allow_Set_Io_Flusher_Fail = true;
}
GRPC {
    Grpc_Enable = false;
}
NFS_KRB5 {
    Active_krb5 = false;
}
NFSv4 {
    Minor_Versions = 1, 2;
    {{- /* Clients reclaim their locks only from the same server, and only if it remembers them. */}}
    Server_Owner = "quoin-share-{{ first . }}";
    Server_Scope = "quoin-share-{{ first . }}";
    RecoveryBackend = fs;
    RecoveryRoot = /share/clients;
    {{- /* Most network plugins show a node under another address while the server runs on it. */}}
    RecoverySkipIp = true;
    {{- /* A dead machine sends no reset, so the grace period must outlast the timeouts in the mount options. */}}
    Lease_Lifetime = 20;
    Grace_Period = 45;
    {{- /* The grace period must not end in the middle of a reclaim. */}}
    Sticky_Grace = true;
    {{- /* Otherwise a dead client stays on record for a day, and the next grace period waits for it. */}}
    Expired_Client_Threshold = 0;
    Only_Numeric_Owners = true;
    UseGetpwnam = true;
}
EXPORT {
    {{- /* This is part of every file handle. */}}
    Export_Id = 1;
    Path = /share/export;
    Pseudo = /;
    Protocols = 4;
    Transports = TCP;
    SecType = sys;
    {{- /* The NFS driver creates directories as root, and kubelet gives them to a pod's fsGroup. */}}
    Squash = No_Root_Squash;
    {{- /* The server believes whatever user a client names, so it must be a node's kernel. Only root can use such a port. */}}
    {{- if dig "privilegedPorts" true (last .) }}
    PrivilegedPort = true;
    {{- end }}
    Access_Type = None;
    CLIENT {
        Clients = {{ join ", " (last .).clients }};
        Protocols = 4;
        Access_Type = RW;
    }
    FSAL {
        Name = VFS;
    }
}
{{- end -}}
