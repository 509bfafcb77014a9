# The volumes of drivers that were once part of Kubernetes, in a pod and each by itself.
apiVersion: v1
kind: Pod
metadata: {name: drivers, namespace: default}
spec:
  containers: [{name: c, image: i}]
  volumes:
  - {name: a, awsElasticBlockStore: {volumeID: v, partition: 1}}
  - {name: b, azureDisk: {diskName: d, diskURI: "https://a/b", cachingMode: None, kind: Shared}}
  - {name: c, cinder: {volumeID: v, secretRef: {name: s}}}
  - {name: d, flexVolume: {driver: d, options: {a: b}}}
  - {name: e, flocker: {datasetName: d}}
  - {name: f, glusterfs: {endpoints: e, path: p}}
  - {name: g, photonPersistentDisk: {pdID: p}}
  - {name: h, portworxVolume: {volumeID: v}}
  - {name: i, quobyte: {registry: "a:1", volume: v, tenant: t}}
  - {name: j, scaleIO: {gateway: g, system: s, volumeName: v, secretRef: {name: s}}}
  - {name: k, storageos: {volumeName: v, volumeNamespace: m, secretRef: {name: s}}}
  - {name: l, vsphereVolume: {volumePath: p}}
  - {name: m, fc: {wwids: [w]}}
  - {name: o, iscsi: {targetPortal: t, iqn: "iqn.2001-04.com.example:a", lun: 0, chapAuthSession: true, secretRef: {name: s}, initiatorName: "iqn.2001-04.com.example:b"}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: aws}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, awsElasticBlockStore: {volumeID: v}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: azure-disk}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, azureDisk: {diskName: d, diskURI: /subscriptions/a, kind: Managed}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: azure-file}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, azureFile: {secretName: s, secretNamespace: m, shareName: s}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: cephfs}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, cephfs: {monitors: [m], secretRef: {name: s, namespace: m}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: cinder}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, cinder: {volumeID: v, secretRef: {name: s, namespace: m}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: fc}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, fc: {targetWWNs: [w], lun: 1}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: flex}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, flexVolume: {driver: d, options: {a: b}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: gce}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, gcePersistentDisk: {pdName: p}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: glusterfs}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, glusterfs: {endpoints: e, endpointsNamespace: m, path: p}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: host}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, hostPath: {path: /a, type: Directory}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: iscsi}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, iscsi: {targetPortal: t, iqn: "iqn.2001-04.com.example:a", lun: 0, chapAuthDiscovery: true, secretRef: {name: s}, initiatorName: "iqn.2001-04.com.example:b"}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: rbd}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, rbd: {monitors: [m], image: i}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: scaleio}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, scaleIO: {gateway: g, system: s, volumeName: v, secretRef: {name: s}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: storageos}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, storageos: {volumeName: v, secretRef: {name: s, namespace: m}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: tuned}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1}, csi: {driver: d, volumeHandle: h}, volumeAttributesClassName: fast}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: copy, namespace: default}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1}}, dataSourceRef: {apiGroup: a.io, kind: K, name: m}}
status:
  accessModes: [ReadWriteOnce]
  conditions: [{type: Resizing, status: "True"}]
  currentVolumeAttributesClassName: a
  modifyVolumeStatus: {status: Pending, targetVolumeAttributesClassName: b}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: counting.example.com}
spec: {nodeAllocatableUpdatePeriodSeconds: 10}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: inline}
spec: {attacher: d.example.com, nodeName: m, source: {inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: d, volumeHandle: h}}}}
status: {attached: false, attachmentMetadata: {a: b}, detachError: {message: m}}
