# The built-in modules, in the format of snmp.yml, written by hand from the public MIBs: SNMPv2-MIB
# (RFC 3418), IF-MIB (RFC 2863, with IANA's list of interface types), HOST-RESOURCES-MIB (RFC 2790), IP-MIB (RFC 4293),
# UPS-MIB (RFC 1628), Printer-MIB (RFC 3805) and UCD-SNMP-MIB.
auths:
  public_v1: {community: public, version: 1}
  public_v2: {community: public, version: 2}

modules:
  system:
    walk: [1.3.6.1.2.1.1]
    metrics:
      - {name: sysDescr, oid: 1.3.6.1.2.1.1.1, type: DisplayString, help: Description of the device.}
      - {name: sysObjectID, oid: 1.3.6.1.2.1.1.2, type: OctetString, help: The vendor's product OID.}
      - {name: sysUpTime, oid: 1.3.6.1.2.1.1.3, type: gauge, help: Agent uptime in hundredths of a second.}
      - {name: sysContact, oid: 1.3.6.1.2.1.1.4, type: DisplayString, help: Contact person for the device.}
      - {name: sysName, oid: 1.3.6.1.2.1.1.5, type: DisplayString, help: Configured name of the device.}
      - {name: sysLocation, oid: 1.3.6.1.2.1.1.6, type: DisplayString, help: Location of the device.}
      - {name: sysServices, oid: 1.3.6.1.2.1.1.7, type: gauge, help: 'Bit mask of the OSI layers that the device serves.'}
      - {name: sysORLastChange, oid: 1.3.6.1.2.1.1.8, type: gauge, help: sysUpTime at the last change of sysORID.}
      - {name: sysORIndex, oid: 1.3.6.1.2.1.1.9.1.1, type: gauge, help: Row index., indexes: &sysORIndex [{labelname: sysORIndex, type: gauge}], lookups: &sysORDescr [{labels: [sysORIndex], labelname: sysORDescr, oid: 1.3.6.1.2.1.1.9.1.3, type: DisplayString}]}
      - {name: sysORID, oid: 1.3.6.1.2.1.1.9.1.2, type: OctetString, help: OID of a MIB that the agent supports., indexes: *sysORIndex, lookups: *sysORDescr}
      - {name: sysORDescr, oid: 1.3.6.1.2.1.1.9.1.3, type: DisplayString, help: Description of the MIB., indexes: *sysORIndex, lookups: *sysORDescr}
      - {name: sysORUpTime, oid: 1.3.6.1.2.1.1.9.1.4, type: gauge, help: sysUpTime when the row was created., indexes: *sysORIndex, lookups: *sysORDescr}

  if_mib:
    walk: [1.3.6.1.2.1.2, 1.3.6.1.2.1.31.1.1]
    metrics:
      - {name: ifNumber, oid: 1.3.6.1.2.1.2.1, type: gauge, help: Number of interfaces.}
      - name: ifIndex
        oid: 1.3.6.1.2.1.2.2.1.1
        type: gauge
        help: Interface index.
        indexes: &ifIndex [{labelname: ifIndex, type: gauge}]
        lookups: &ifNames
          - {labels: [ifIndex], labelname: ifAlias, oid: 1.3.6.1.2.1.31.1.1.1.18, type: DisplayString}
          - {labels: [ifIndex], labelname: ifDescr, oid: 1.3.6.1.2.1.2.2.1.2, type: DisplayString}
          - {labels: [ifIndex], labelname: ifName, oid: 1.3.6.1.2.1.31.1.1.1.1, type: DisplayString}
      - name: ifType
        oid: 1.3.6.1.2.1.2.2.1.3
        type: EnumAsInfo
        help: Interface type.
        indexes: *ifIndex
        lookups: *ifNames
        enum_values: {
          1: other, 2: regular1822, 3: hdh1822, 4: ddnX25, 5: rfc877x25, 6: ethernetCsmacd, 7: iso88023Csmacd,
          8: iso88024TokenBus, 9: iso88025TokenRing, 10: iso88026Man, 11: starLan, 12: proteon10Mbit, 13: proteon80Mbit,
          14: hyperchannel, 15: fddi, 16: lapb, 17: sdlc, 18: ds1, 19: e1, 20: basicISDN, 21: primaryISDN,
          22: propPointToPointSerial, 23: ppp, 24: softwareLoopback, 25: eon, 26: ethernet3Mbit, 27: nsip, 28: slip,
          29: ultra, 30: ds3, 31: sip, 32: frameRelay, 33: rs232, 34: para, 35: arcnet, 36: arcnetPlus, 37: atm, 38: miox25,
          39: sonet, 40: x25ple, 41: iso88022llc, 42: localTalk, 43: smdsDxi, 44: frameRelayService, 45: v35, 46: hssi,
          47: hippi, 48: modem, 49: aal5, 50: sonetPath, 51: sonetVT, 52: smdsIcip, 53: propVirtual, 54: propMultiplexor,
          55: ieee80212, 56: fibreChannel, 57: hippiInterface, 58: frameRelayInterconnect, 59: aflane8023, 60: aflane8025,
          61: cctEmul, 62: fastEther, 63: isdn, 64: v11, 65: v36, 66: g703at64k, 67: g703at2mb, 68: qllc, 69: fastEtherFX,
          70: channel, 71: ieee80211, 72: ibm370parChan, 73: escon, 74: dlsw, 75: isdns, 76: isdnu, 77: lapd, 78: ipSwitch,
          79: rsrb, 80: atmLogical, 81: ds0, 82: ds0Bundle, 83: bsc, 84: async, 85: cnr, 86: iso88025Dtr, 87: eplrs, 88: arap,
          89: propCnls, 90: hostPad, 91: termPad, 92: frameRelayMPI, 93: x213, 94: adsl, 95: radsl, 96: sdsl, 97: vdsl,
          98: iso88025CRFPInt, 99: myrinet, 100: voiceEM, 101: voiceFXO, 102: voiceFXS, 103: voiceEncap, 104: voiceOverIp,
          105: atmDxi, 106: atmFuni, 107: atmIma, 108: pppMultilinkBundle, 109: ipOverCdlc, 110: ipOverClaw,
          111: stackToStack, 112: virtualIpAddress, 113: mpc, 114: ipOverAtm, 115: iso88025Fiber, 116: tdlc,
          117: gigabitEthernet, 118: hdlc, 119: lapf, 120: v37, 121: x25mlp, 122: x25huntGroup, 123: transpHdlc,
          124: interleave, 125: fast, 126: ip, 127: docsCableMaclayer, 128: docsCableDownstream, 129: docsCableUpstream,
          130: a12MppSwitch, 131: tunnel, 132: coffee, 133: ces, 134: atmSubInterface, 135: l2vlan, 136: l3ipvlan,
          137: l3ipxvlan, 138: digitalPowerline, 139: mediaMailOverIp, 140: dtm, 141: dcn, 142: ipForward, 143: msdsl,
          144: ieee1394, 145: if-gsn, 146: dvbRccMacLayer, 147: dvbRccDownstream, 148: dvbRccUpstream, 149: atmVirtual,
          150: mplsTunnel, 151: srp, 152: voiceOverAtm, 153: voiceOverFrameRelay, 154: idsl, 155: compositeLink,
          156: ss7SigLink, 157: propWirelessP2P, 158: frForward, 159: rfc1483, 160: usb, 161: ieee8023adLag,
          162: bgppolicyaccounting, 163: frf16MfrBundle, 164: h323Gatekeeper, 165: h323Proxy, 166: mpls, 167: mfSigLink,
          168: hdsl2, 169: shdsl, 170: ds1FDL, 171: pos, 172: dvbAsiIn, 173: dvbAsiOut, 174: plc, 175: nfas, 176: tr008,
          177: gr303RDT, 178: gr303IDT, 179: isup, 180: propDocsWirelessMaclayer, 181: propDocsWirelessDownstream,
          182: propDocsWirelessUpstream, 183: hiperlan2, 184: propBWAp2Mp, 185: sonetOverheadChannel,
          186: digitalWrapperOverheadChannel, 187: aal2, 188: radioMAC, 189: atmRadio, 190: imt, 191: mvl, 192: reachDSL,
          193: frDlciEndPt, 194: atmVciEndPt, 195: opticalChannel, 196: opticalTransport, 197: propAtm, 198: voiceOverCable,
          199: infiniband, 200: teLink, 201: q2931, 202: virtualTg, 203: sipTg, 204: sipSig, 205: docsCableUpstreamChannel,
          206: econet, 207: pon155, 208: pon622, 209: bridge, 210: linegroup, 211: voiceEMFGD, 212: voiceFGDEANA,
          213: voiceDID, 214: mpegTransport, 215: sixToFour, 216: gtp, 217: pdnEtherLoop1, 218: pdnEtherLoop2,
          219: opticalChannelGroup, 220: homepna, 221: gfp, 222: ciscoISLvlan, 223: actelisMetaLOOP, 224: fcipLink, 225: rpr,
          226: qam, 227: lmp, 228: cblVectaStar, 229: docsCableMCmtsDownstream, 230: adsl2, 231: macSecControlledIF,
          232: macSecUncontrolledIF, 233: aviciOpticalEther, 234: atmbond, 235: voiceFGDOS, 236: mocaVersion1,
          237: ieee80216WMAN, 238: adsl2plus, 239: dvbRcsMacLayer, 240: dvbTdm, 241: dvbRcsTdma, 242: x86Laps, 243: wwanPP,
          244: wwanPP2, 245: voiceEBS, 246: ifPwType, 247: ilan, 248: pip, 249: aluELP, 250: gpon, 251: vdsl2,
          252: capwapDot11Profile, 253: capwapDot11Bss, 254: capwapWtpVirtualRadio, 255: bits, 256: docsCableUpstreamRfPort,
          257: cableDownstreamRfPort, 258: vmwareVirtualNic, 259: ieee802154, 260: otnOdu, 261: otnOtu, 262: ifVfiType,
          263: g9981, 264: g9982, 265: g9983, 266: aluEpon, 267: aluEponOnu, 268: aluEponPhysicalUni,
          269: aluEponLogicalLink, 270: aluGponOnu, 271: aluGponPhysicalUni, 272: vmwareNicTeam, 277: docsOfdmDownstream,
          278: docsOfdmaUpstream, 279: gfast, 280: sdci, 281: xboxWireless, 282: fastdsl, 283: docsCableScte55d1FwdOob,
          284: docsCableScte55d1RetOob, 285: docsCableScte55d2DsOob, 286: docsCableScte55d2UsOob, 287: docsCableNdf,
          288: docsCableNdr, 289: ptm, 290: ghn, 291: otnOtsi, 292: otnOtuc, 293: otnOduc, 294: otnOtsig,
          295: microwaveCarrierTermination, 296: microwaveRadioLinkTerminal, 297: ieee8021axDrni, 298: ax25,
          299: ieee19061nanocom, 300: cpri, 301: omni, 302: roe, 303: p2pOverLan, 304: docsCableScte25d1FwdOob,
          305: docsCableScte25d1RetOob, 306: docsCableScte25d2MacOob, 307: lora, 308: lorawan}
      - {name: ifMtu, oid: 1.3.6.1.2.1.2.2.1.4, type: gauge, help: MTU in bytes., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifSpeed, oid: 1.3.6.1.2.1.2.2.1.5, type: gauge, help: 'Speed in bits per second, capped at 2^32; see ifHighSpeed.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifPhysAddress, oid: 1.3.6.1.2.1.2.2.1.6, type: PhysAddress48, help: Physical address of the interface., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifAdminStatus, oid: 1.3.6.1.2.1.2.2.1.7, type: gauge, help: 'Administrative status: up 1, down 2, testing 3.', indexes: *ifIndex, lookups: *ifNames, enum_values: {1: up, 2: down, 3: testing}}
      - {name: ifOperStatus, oid: 1.3.6.1.2.1.2.2.1.8, type: gauge, help: 'Operational status: up 1, down 2, testing 3, unknown 4, dormant 5, notPresent 6, lowerLayerDown 7.', indexes: *ifIndex, lookups: *ifNames, enum_values: {1: up, 2: down, 3: testing, 4: unknown, 5: dormant, 6: notPresent, 7: lowerLayerDown}}
      - {name: ifLastChange, oid: 1.3.6.1.2.1.2.2.1.9, type: gauge, help: sysUpTime at the last change of ifOperStatus., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInOctets, oid: 1.3.6.1.2.1.2.2.1.10, type: counter, help: 'Bytes received (32-bit counter); see ifHCInOctets.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInUcastPkts, oid: 1.3.6.1.2.1.2.2.1.11, type: counter, help: Unicast packets received., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInNUcastPkts, oid: 1.3.6.1.2.1.2.2.1.12, type: counter, help: Multicast and broadcast packets received., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInDiscards, oid: 1.3.6.1.2.1.2.2.1.13, type: counter, help: 'Valid inbound packets dropped, usually for lack of buffer space.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInErrors, oid: 1.3.6.1.2.1.2.2.1.14, type: counter, help: Inbound packets with errors., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInUnknownProtos, oid: 1.3.6.1.2.1.2.2.1.15, type: counter, help: Inbound packets with an unknown protocol., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutOctets, oid: 1.3.6.1.2.1.2.2.1.16, type: counter, help: 'Bytes sent (32-bit counter); see ifHCOutOctets.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutUcastPkts, oid: 1.3.6.1.2.1.2.2.1.17, type: counter, help: Unicast packets submitted for sending., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutNUcastPkts, oid: 1.3.6.1.2.1.2.2.1.18, type: counter, help: Multicast and broadcast packets submitted for sending., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutDiscards, oid: 1.3.6.1.2.1.2.2.1.19, type: counter, help: Valid outbound packets dropped., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutErrors, oid: 1.3.6.1.2.1.2.2.1.20, type: counter, help: Outbound packets not sent because of errors., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutQLen, oid: 1.3.6.1.2.1.2.2.1.21, type: gauge, help: Length of the output queue in packets., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifSpecific, oid: 1.3.6.1.2.1.2.2.1.22, type: OctetString, help: OID of the MIB for this media type., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInMulticastPkts, oid: 1.3.6.1.2.1.31.1.1.1.2, type: counter, help: 'Multicast packets received (32-bit counter).', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInBroadcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.3, type: counter, help: 'Broadcast packets received (32-bit counter).', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutMulticastPkts, oid: 1.3.6.1.2.1.31.1.1.1.4, type: counter, help: 'Multicast packets submitted for sending (32-bit counter).', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutBroadcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.5, type: counter, help: 'Broadcast packets submitted for sending (32-bit counter).', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCInOctets, oid: 1.3.6.1.2.1.31.1.1.1.6, type: counter, help: Bytes received., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCInUcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.7, type: counter, help: Unicast packets received., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCInMulticastPkts, oid: 1.3.6.1.2.1.31.1.1.1.8, type: counter, help: Multicast packets received., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCInBroadcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.9, type: counter, help: Broadcast packets received., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCOutOctets, oid: 1.3.6.1.2.1.31.1.1.1.10, type: counter, help: Bytes sent., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCOutUcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.11, type: counter, help: Unicast packets submitted for sending., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCOutMulticastPkts, oid: 1.3.6.1.2.1.31.1.1.1.12, type: counter, help: Multicast packets submitted for sending., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCOutBroadcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.13, type: counter, help: Broadcast packets submitted for sending., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifLinkUpDownTrapEnable, oid: 1.3.6.1.2.1.31.1.1.1.14, type: gauge, help: 'Whether link up and down traps are sent: enabled 1, disabled 2.', indexes: *ifIndex, lookups: *ifNames, enum_values: {1: enabled, 2: disabled}}
      - {name: ifHighSpeed, oid: 1.3.6.1.2.1.31.1.1.1.15, type: gauge, help: Speed in megabits per second., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifPromiscuousMode, oid: 1.3.6.1.2.1.31.1.1.1.16, type: gauge, help: 'Whether promiscuous mode is on: true 1, false 2.', indexes: *ifIndex, lookups: *ifNames, enum_values: &truth {1: 'true', 2: 'false'}}
      - {name: ifConnectorPresent, oid: 1.3.6.1.2.1.31.1.1.1.17, type: gauge, help: 'Whether the interface has a physical connector: true 1, false 2.', indexes: *ifIndex, lookups: *ifNames, enum_values: *truth}
      - {name: ifCounterDiscontinuityTime, oid: 1.3.6.1.2.1.31.1.1.1.19, type: gauge, help: sysUpTime at the last counter reset., indexes: *ifIndex, lookups: *ifNames}

  hrSystem:
    walk: [1.3.6.1.2.1.25.1]
    metrics:
      - {name: hrSystemUptime, oid: 1.3.6.1.2.1.25.1.1, type: gauge, help: Host uptime in hundredths of a second.}
      - {name: hrSystemDate, oid: 1.3.6.1.2.1.25.1.2, type: DateAndTime, help: 'Current time on the host in Unix seconds.'}
      - {name: hrSystemInitialLoadDevice, oid: 1.3.6.1.2.1.25.1.3, type: gauge, help: Index of the boot device.}
      - {name: hrSystemInitialLoadParameters, oid: 1.3.6.1.2.1.25.1.4, type: OctetString, help: Boot parameters.}
      - {name: hrSystemNumUsers, oid: 1.3.6.1.2.1.25.1.5, type: gauge, help: Number of user sessions.}
      - {name: hrSystemProcesses, oid: 1.3.6.1.2.1.25.1.6, type: gauge, help: Number of processes.}
      - {name: hrSystemMaxProcesses, oid: 1.3.6.1.2.1.25.1.7, type: gauge, help: 'Maximum number of processes, or 0 if unlimited.'}

  hrStorage:
    walk: [1.3.6.1.2.1.25.2]
    metrics:
      - {name: hrMemorySize, oid: 1.3.6.1.2.1.25.2.2, type: gauge, help: Physical memory in kilobytes.}
      - name: hrStorageAllocationUnits
        oid: 1.3.6.1.2.1.25.2.3.1.4
        type: gauge
        help: Size of an allocation unit in bytes.
        indexes: &hrStorageIndex [{labelname: hrStorageIndex, type: gauge}]
        lookups: &hrStorageNames
          - {labels: [hrStorageIndex], labelname: hrStorageDescr, oid: 1.3.6.1.2.1.25.2.3.1.3, type: DisplayString}
          - {labels: [hrStorageIndex], labelname: hrStorageType, oid: 1.3.6.1.2.1.25.2.3.1.2, type: OctetString}
      - {name: hrStorageSize, oid: 1.3.6.1.2.1.25.2.3.1.5, type: gauge, help: Storage size in allocation units., indexes: *hrStorageIndex, lookups: *hrStorageNames}
      - {name: hrStorageUsed, oid: 1.3.6.1.2.1.25.2.3.1.6, type: gauge, help: Used storage in allocation units., indexes: *hrStorageIndex, lookups: *hrStorageNames}
      - {name: hrStorageAllocationFailures, oid: 1.3.6.1.2.1.25.2.3.1.7, type: counter, help: Number of failed allocations., indexes: *hrStorageIndex, lookups: *hrStorageNames}

  hrDevice:
    walk: [1.3.6.1.2.1.25.3]
    metrics:
      - name: hrDeviceID
        oid: 1.3.6.1.2.1.25.3.2.1.4
        type: OctetString
        help: The vendor's product OID.
        indexes: &hrDeviceIndex [{labelname: hrDeviceIndex, type: gauge}]
        lookups: &hrDeviceNames
          - {labels: [hrDeviceIndex], labelname: hrDeviceDescr, oid: 1.3.6.1.2.1.25.3.2.1.3, type: DisplayString}
          - {labels: [hrDeviceIndex], labelname: hrDeviceType, oid: 1.3.6.1.2.1.25.3.2.1.2, type: OctetString}
      - {name: hrDeviceStatus, oid: 1.3.6.1.2.1.25.3.2.1.5, type: gauge, help: 'Device status: unknown 1, running 2, warning 3, testing 4, down 5.', indexes: *hrDeviceIndex, lookups: *hrDeviceNames, enum_values: {1: unknown, 2: running, 3: warning, 4: testing, 5: down}}
      - {name: hrDeviceErrors, oid: 1.3.6.1.2.1.25.3.2.1.6, type: counter, help: Number of device errors., indexes: *hrDeviceIndex, lookups: *hrDeviceNames}
      - {name: hrProcessorLoad, oid: 1.3.6.1.2.1.25.3.3.1.2, type: gauge, help: CPU utilization over the last minute in percent., indexes: *hrDeviceIndex, lookups: *hrDeviceNames}
      - {name: hrNetworkIfIndex, oid: 1.3.6.1.2.1.25.3.4.1.1, type: gauge, help: Interface index., indexes: *hrDeviceIndex, lookups: *hrDeviceNames}
      - {name: hrPrinterStatus, oid: 1.3.6.1.2.1.25.3.5.1.1, type: EnumAsStateSet, help: Printer status., indexes: *hrDeviceIndex, lookups: *hrDeviceNames, enum_values: {1: other, 2: unknown, 3: idle, 4: printing, 5: warmup}}
      - {name: hrPrinterDetectedErrorState, oid: 1.3.6.1.2.1.25.3.5.1.2, type: OctetString, help: 'Bit mask of printer errors.', indexes: *hrDeviceIndex, lookups: *hrDeviceNames}
      - {name: hrDiskStorageAccess, oid: 1.3.6.1.2.1.25.3.6.1.1, type: gauge, help: 'Disk access mode: readWrite 1, readOnly 2.', indexes: *hrDeviceIndex, lookups: *hrDeviceNames, enum_values: &access {1: readWrite, 2: readOnly}}
      - {name: hrDiskStorageMedia, oid: 1.3.6.1.2.1.25.3.6.1.2, type: gauge, help: 'Disk media type: other 1, unknown 2, hardDisk 3, floppyDisk 4, opticalDiskROM 5, opticalDiskWORM 6, opticalDiskRW 7, ramDisk 8.', indexes: *hrDeviceIndex, lookups: *hrDeviceNames, enum_values: {1: other, 2: unknown, 3: hardDisk, 4: floppyDisk, 5: opticalDiskROM, 6: opticalDiskWORM, 7: opticalDiskRW, 8: ramDisk}}
      - {name: hrDiskStorageRemoveble, oid: 1.3.6.1.2.1.25.3.6.1.3, type: gauge, help: Whether the disk is removable., indexes: *hrDeviceIndex, lookups: *hrDeviceNames, offset: 2, scale: -1}
      - {name: hrDiskStorageCapacity, oid: 1.3.6.1.2.1.25.3.6.1.4, type: gauge, help: Disk capacity in kilobytes., indexes: *hrDeviceIndex, lookups: *hrDeviceNames}
      - {name: hrPartitionIndex, oid: 1.3.6.1.2.1.25.3.7.1.1, type: gauge, help: Partition index., indexes: &hrPartitionIndex [{labelname: hrDeviceIndex, type: gauge}, {labelname: hrPartitionIndex, type: gauge}], lookups: *hrDeviceNames}
      - {name: hrPartitionLabel, oid: 1.3.6.1.2.1.25.3.7.1.2, type: OctetString, help: Partition label., indexes: *hrPartitionIndex, lookups: *hrDeviceNames}
      - {name: hrPartitionID, oid: 1.3.6.1.2.1.25.3.7.1.3, type: OctetString, help: The host's identifier for the partition., indexes: *hrPartitionIndex, lookups: *hrDeviceNames}
      - {name: hrPartitionSize, oid: 1.3.6.1.2.1.25.3.7.1.4, type: gauge, help: Partition size in kilobytes., indexes: *hrPartitionIndex, lookups: *hrDeviceNames}
      - {name: hrPartitionFSIndex, oid: 1.3.6.1.2.1.25.3.7.1.5, type: gauge, help: Index of the filesystem on the partition., indexes: *hrPartitionIndex, lookups: *hrDeviceNames}
      - {name: hrFSIndex, oid: 1.3.6.1.2.1.25.3.8.1.1, type: gauge, help: Filesystem index., indexes: &hrFSIndex [{labelname: hrFSIndex, type: gauge}]}
      - {name: hrFSMountPoint, oid: 1.3.6.1.2.1.25.3.8.1.2, type: OctetString, help: Mount point., indexes: *hrFSIndex}
      - {name: hrFSRemoteMountPoint, oid: 1.3.6.1.2.1.25.3.8.1.3, type: OctetString, help: Remote mount point., indexes: *hrFSIndex}
      - {name: hrFSType, oid: 1.3.6.1.2.1.25.3.8.1.4, type: OctetString, help: Filesystem type., indexes: *hrFSIndex}
      - {name: hrFSAccess, oid: 1.3.6.1.2.1.25.3.8.1.5, type: gauge, help: 'Filesystem access mode: readWrite 1, readOnly 2.', indexes: *hrFSIndex, enum_values: *access}
      - {name: hrFSBootable, oid: 1.3.6.1.2.1.25.3.8.1.6, type: gauge, help: 'Whether the filesystem is bootable: true 1, false 2.', indexes: *hrFSIndex, enum_values: *truth}
      - {name: hrFSStorageIndex, oid: 1.3.6.1.2.1.25.3.8.1.7, type: gauge, help: Index of the filesystem in hrStorage., indexes: *hrFSIndex}
      - {name: hrFSLastFullBackupDate, oid: 1.3.6.1.2.1.25.3.8.1.8, type: DateAndTime, help: 'Unix time of the last full backup.', indexes: *hrFSIndex}
      - {name: hrFSLastPartialBackupDate, oid: 1.3.6.1.2.1.25.3.8.1.9, type: DateAndTime, help: 'Unix time of the last partial backup.', indexes: *hrFSIndex}

  hrSWRun:
    walk: [1.3.6.1.2.1.25.4]
    metrics:
      - {name: hrSWOSIndex, oid: 1.3.6.1.2.1.25.4.1, type: gauge, help: Index of the operating system in hrSWRunTable.}
      - {name: hrSWRunIndex, oid: 1.3.6.1.2.1.25.4.2.1.1, type: gauge, help: Process index., indexes: &hrSWRunIndex [{labelname: hrSWRunIndex, type: gauge}]}
      - {name: hrSWRunName, oid: 1.3.6.1.2.1.25.4.2.1.2, type: OctetString, help: Process name., indexes: *hrSWRunIndex}
      - {name: hrSWRunID, oid: 1.3.6.1.2.1.25.4.2.1.3, type: OctetString, help: Product OID of the software., indexes: *hrSWRunIndex}
      - {name: hrSWRunPath, oid: 1.3.6.1.2.1.25.4.2.1.4, type: OctetString, help: Path of the executable., indexes: *hrSWRunIndex}
      - {name: hrSWRunParameters, oid: 1.3.6.1.2.1.25.4.2.1.5, type: OctetString, help: Process arguments., indexes: *hrSWRunIndex}
      - {name: hrSWRunType, oid: 1.3.6.1.2.1.25.4.2.1.6, type: gauge, help: 'Software type: unknown 1, operatingSystem 2, deviceDriver 3, application 4.', indexes: *hrSWRunIndex, enum_values: &software {1: unknown, 2: operatingSystem, 3: deviceDriver, 4: application}}
      - {name: hrSWRunStatus, oid: 1.3.6.1.2.1.25.4.2.1.7, type: gauge, help: 'Process status: running 1, runnable 2, notRunnable 3, invalid 4.', indexes: *hrSWRunIndex, enum_values: {1: running, 2: runnable, 3: notRunnable, 4: invalid}}

  hrSWRunPerf:
    walk: [1.3.6.1.2.1.25.5]
    metrics:
      - {name: hrSWRunPerfCPU, oid: 1.3.6.1.2.1.25.5.1.1.1, type: gauge, help: CPU time of the process in hundredths of a second., indexes: *hrSWRunIndex}
      - {name: hrSWRunPerfMem, oid: 1.3.6.1.2.1.25.5.1.1.2, type: gauge, help: Memory of the process in kilobytes., indexes: *hrSWRunIndex}

  hrSWInstalled:
    walk: [1.3.6.1.2.1.25.6]
    metrics:
      - {name: hrSWInstalledLastChange, oid: 1.3.6.1.2.1.25.6.1, type: gauge, help: sysUpTime at the last installation or removal.}
      - {name: hrSWInstalledLastUpdateTime, oid: 1.3.6.1.2.1.25.6.2, type: gauge, help: sysUpTime at the last full update of the table.}
      - {name: hrSWInstalledIndex, oid: 1.3.6.1.2.1.25.6.3.1.1, type: gauge, help: Row index., indexes: &hrSWInstalledIndex [{labelname: hrSWInstalledIndex, type: gauge}]}
      - {name: hrSWInstalledName, oid: 1.3.6.1.2.1.25.6.3.1.2, type: OctetString, help: Name of the installed software., indexes: *hrSWInstalledIndex}
      - {name: hrSWInstalledID, oid: 1.3.6.1.2.1.25.6.3.1.3, type: OctetString, help: Product OID of the software., indexes: *hrSWInstalledIndex}
      - {name: hrSWInstalledType, oid: 1.3.6.1.2.1.25.6.3.1.4, type: gauge, help: 'Software type: unknown 1, operatingSystem 2, deviceDriver 3, application 4.', indexes: *hrSWInstalledIndex, enum_values: *software}
      - {name: hrSWInstalledDate, oid: 1.3.6.1.2.1.25.6.3.1.5, type: DateAndTime, help: 'Unix time of the installation.', indexes: *hrSWInstalledIndex}

  ip_mib:
    walk: [1.3.6.1.2.1.4.28]
    metrics:
      - {name: ipv4InterfaceIfIndex, oid: 1.3.6.1.2.1.4.28.1.1, type: gauge, help: Interface index., indexes: &ipv4 [{labelname: ipv4InterfaceIfIndex, type: gauge}]}
      - {name: ipv4InterfaceReasmMaxSize, oid: 1.3.6.1.2.1.4.28.1.2, type: gauge, help: Largest datagram that can be reassembled in bytes., indexes: *ipv4}
      - {name: ipv4InterfaceEnableStatus, oid: 1.3.6.1.2.1.4.28.1.3, type: gauge, help: 'IPv4 status: up 1, down 2.', indexes: *ipv4, enum_values: {1: up, 2: down}}
      - {name: ipv4InterfaceRetransmitTime, oid: 1.3.6.1.2.1.4.28.1.4, type: gauge, help: Interval between ARP retries in milliseconds., indexes: *ipv4}

  ucd_la_table:
    walk: [1.3.6.1.4.1.2021.10.1.2, 1.3.6.1.4.1.2021.10.1.5, 1.3.6.1.4.1.2021.10.1.6]
    metrics:
      - name: laNames
        oid: 1.3.6.1.4.1.2021.10.1.2
        type: DisplayString
        help: Name of the load average.
        indexes: &laIndex [{labelname: laIndex, type: gauge}]
        lookups: &laNames
          - {labels: [laIndex], labelname: laNames, oid: 1.3.6.1.4.1.2021.10.1.2, type: DisplayString}
          - {labels: [], labelname: laIndex}
      - {name: laLoadInt, oid: 1.3.6.1.4.1.2021.10.1.5, type: gauge, help: Load average multiplied by 100., indexes: *laIndex, lookups: *laNames}
      - {name: laLoadFloat, oid: 1.3.6.1.4.1.2021.10.1.6, type: Float, help: Load average., indexes: *laIndex, lookups: *laNames}

  ucd_memory:
    walk: [1.3.6.1.4.1.2021.4]
    metrics:
      - {name: memIndex, oid: 1.3.6.1.4.1.2021.4.1, type: gauge, help: Always 0.}
      - {name: memErrorName, oid: 1.3.6.1.4.1.2021.4.2, type: DisplayString, help: Always swap.}
      - {name: memTotalSwap, oid: 1.3.6.1.4.1.2021.4.3, type: gauge, help: Swap space in kilobytes.}
      - {name: memAvailSwap, oid: 1.3.6.1.4.1.2021.4.4, type: gauge, help: Free swap space in kilobytes.}
      - {name: memTotalReal, oid: 1.3.6.1.4.1.2021.4.5, type: gauge, help: Physical memory in kilobytes.}
      - {name: memAvailReal, oid: 1.3.6.1.4.1.2021.4.6, type: gauge, help: Unused physical memory in kilobytes.}
      - {name: memTotalSwapTXT, oid: 1.3.6.1.4.1.2021.4.7, type: gauge, help: Swap space for text pages in kilobytes.}
      - {name: memAvailSwapTXT, oid: 1.3.6.1.4.1.2021.4.8, type: gauge, help: Free swap space for text pages in kilobytes.}
      - {name: memTotalRealTXT, oid: 1.3.6.1.4.1.2021.4.9, type: gauge, help: Physical memory for text pages in kilobytes.}
      - {name: memAvailRealTXT, oid: 1.3.6.1.4.1.2021.4.10, type: gauge, help: Free physical memory for text pages in kilobytes.}
      - {name: memTotalFree, oid: 1.3.6.1.4.1.2021.4.11, type: gauge, help: Free memory and swap space in kilobytes.}
      - {name: memMinimumSwap, oid: 1.3.6.1.4.1.2021.4.12, type: gauge, help: 'Free swap space in kilobytes below which memSwapError is 1.'}
      - {name: memShared, oid: 1.3.6.1.4.1.2021.4.13, type: gauge, help: Shared memory in kilobytes.}
      - {name: memBuffer, oid: 1.3.6.1.4.1.2021.4.14, type: gauge, help: Buffer memory in kilobytes.}
      - {name: memCached, oid: 1.3.6.1.4.1.2021.4.15, type: gauge, help: Page cache in kilobytes.}
      - {name: memUsedSwapTXT, oid: 1.3.6.1.4.1.2021.4.16, type: gauge, help: Swap space used by text pages in kilobytes.}
      - {name: memUsedRealTXT, oid: 1.3.6.1.4.1.2021.4.17, type: gauge, help: Physical memory used by text pages in kilobytes.}
      - {name: memTotalSwapX, oid: 1.3.6.1.4.1.2021.4.18, type: counter, help: memTotalSwap as a 64-bit value.}
      - {name: memAvailSwapX, oid: 1.3.6.1.4.1.2021.4.19, type: counter, help: memAvailSwap as a 64-bit value.}
      - {name: memTotalRealX, oid: 1.3.6.1.4.1.2021.4.20, type: counter, help: memTotalReal as a 64-bit value.}
      - {name: memAvailRealX, oid: 1.3.6.1.4.1.2021.4.21, type: counter, help: memAvailReal as a 64-bit value.}
      - {name: memTotalFreeX, oid: 1.3.6.1.4.1.2021.4.22, type: counter, help: memTotalFree as a 64-bit value.}
      - {name: memMinimumSwapX, oid: 1.3.6.1.4.1.2021.4.23, type: counter, help: memMinimumSwap as a 64-bit value.}
      - {name: memSharedX, oid: 1.3.6.1.4.1.2021.4.24, type: counter, help: memShared as a 64-bit value.}
      - {name: memBufferX, oid: 1.3.6.1.4.1.2021.4.25, type: counter, help: memBuffer as a 64-bit value.}
      - {name: memCachedX, oid: 1.3.6.1.4.1.2021.4.26, type: counter, help: memCached as a 64-bit value.}
      - {name: memSwapError, oid: 1.3.6.1.4.1.2021.4.100, type: gauge, help: Whether swap space is low., enum_values: {0: noError, 1: error}}
      - {name: memSwapErrorMsg, oid: 1.3.6.1.4.1.2021.4.101, type: DisplayString, help: Description of the swap error.}

  ucd_system_stats:
    walk: [1.3.6.1.4.1.2021.11]
    metrics:
      - {name: ssIndex, oid: 1.3.6.1.4.1.2021.11.1, type: gauge, help: Always 1.}
      - {name: ssErrorName, oid: 1.3.6.1.4.1.2021.11.2, type: DisplayString, help: Always systemStats.}
      - {name: ssSwapIn, oid: 1.3.6.1.4.1.2021.11.3, type: gauge, help: 'Kilobytes swapped in per second over the last minute.'}
      - {name: ssSwapOut, oid: 1.3.6.1.4.1.2021.11.4, type: gauge, help: 'Kilobytes swapped out per second over the last minute.'}
      - {name: ssIOSent, oid: 1.3.6.1.4.1.2021.11.5, type: gauge, help: 'Blocks written per second over the last minute.'}
      - {name: ssIOReceive, oid: 1.3.6.1.4.1.2021.11.6, type: gauge, help: 'Blocks read per second over the last minute.'}
      - {name: ssSysInterrupts, oid: 1.3.6.1.4.1.2021.11.7, type: gauge, help: 'Interrupts per second over the last minute.'}
      - {name: ssSysContext, oid: 1.3.6.1.4.1.2021.11.8, type: gauge, help: 'Context switches per second over the last minute.'}
      - {name: ssCpuUser, oid: 1.3.6.1.4.1.2021.11.9, type: gauge, help: User CPU time over the last minute in percent.}
      - {name: ssCpuSystem, oid: 1.3.6.1.4.1.2021.11.10, type: gauge, help: System CPU time over the last minute in percent.}
      - {name: ssCpuIdle, oid: 1.3.6.1.4.1.2021.11.11, type: gauge, help: Idle CPU time over the last minute in percent.}
      - {name: ssCpuRawUser, oid: 1.3.6.1.4.1.2021.11.50, type: counter, help: User CPU time in ticks.}
      - {name: ssCpuRawNice, oid: 1.3.6.1.4.1.2021.11.51, type: counter, help: Nice CPU time in ticks.}
      - {name: ssCpuRawSystem, oid: 1.3.6.1.4.1.2021.11.52, type: counter, help: System CPU time in ticks.}
      - {name: ssCpuRawIdle, oid: 1.3.6.1.4.1.2021.11.53, type: counter, help: Idle CPU time in ticks.}
      - {name: ssCpuRawWait, oid: 1.3.6.1.4.1.2021.11.54, type: counter, help: I/O wait time in ticks.}
      - {name: ssCpuRawKernel, oid: 1.3.6.1.4.1.2021.11.55, type: counter, help: Kernel CPU time in ticks.}
      - {name: ssCpuRawInterrupt, oid: 1.3.6.1.4.1.2021.11.56, type: counter, help: Hardware interrupt time in ticks.}
      - {name: ssIORawSent, oid: 1.3.6.1.4.1.2021.11.57, type: counter, help: Blocks written.}
      - {name: ssIORawReceived, oid: 1.3.6.1.4.1.2021.11.58, type: counter, help: Blocks read.}
      - {name: ssRawInterrupts, oid: 1.3.6.1.4.1.2021.11.59, type: counter, help: Number of interrupts.}
      - {name: ssRawContexts, oid: 1.3.6.1.4.1.2021.11.60, type: counter, help: Number of context switches.}
      - {name: ssCpuRawSoftIRQ, oid: 1.3.6.1.4.1.2021.11.61, type: counter, help: Softirq time in ticks.}
      - {name: ssRawSwapIn, oid: 1.3.6.1.4.1.2021.11.62, type: counter, help: Blocks swapped in.}
      - {name: ssRawSwapOut, oid: 1.3.6.1.4.1.2021.11.63, type: counter, help: Blocks swapped out.}
      - {name: ssCpuRawSteal, oid: 1.3.6.1.4.1.2021.11.64, type: counter, help: Steal time in ticks.}
      - {name: ssCpuRawGuest, oid: 1.3.6.1.4.1.2021.11.65, type: counter, help: Guest CPU time in ticks.}
      - {name: ssCpuRawGuestNice, oid: 1.3.6.1.4.1.2021.11.66, type: counter, help: Nice guest CPU time in ticks.}
      - {name: ssCpuNumCpus, oid: 1.3.6.1.4.1.2021.11.67, type: gauge, help: Number of CPUs.}

  printer_mib:
    walk:
      - 1.3.6.1.2.1.43.5.1.1.3
      - 1.3.6.1.2.1.43.5.1.1.13
      - 1.3.6.1.2.1.43.5.1.1.16
      - 1.3.6.1.2.1.43.5.1.1.17
      - 1.3.6.1.2.1.43.5.1.1.18
      - 1.3.6.1.2.1.43.5.1.1.19
      - 1.3.6.1.2.1.43.6.1.1.3
      - 1.3.6.1.2.1.43.10.2.1.4
      - 1.3.6.1.2.1.43.10.2.1.5
      - 1.3.6.1.2.1.43.11.1.1.5
      - 1.3.6.1.2.1.43.11.1.1.6
      - 1.3.6.1.2.1.43.11.1.1.8
      - 1.3.6.1.2.1.43.11.1.1.9
    metrics:
      - {name: prtGeneralReset, oid: 1.3.6.1.2.1.43.5.1.1.3, type: EnumAsStateSet, help: Reset state of the printer., indexes: *hrDeviceIndex, enum_values: {3: notResetting, 4: powerCycleReset, 5: resetToNVRAM, 6: resetToFactoryDefaults}}
      - {name: prtConsoleDisable, oid: 1.3.6.1.2.1.43.5.1.1.13, type: EnumAsStateSet, help: Whether the control panel is enabled., indexes: *hrDeviceIndex, enum_values: {3: enabled, 4: disabled}}
      - {name: prtGeneralPrinterName, oid: 1.3.6.1.2.1.43.5.1.1.16, type: DisplayString, help: Configured name of the printer., indexes: *hrDeviceIndex}
      - {name: prtGeneralSerialNumber, oid: 1.3.6.1.2.1.43.5.1.1.17, type: DisplayString, help: Serial number., indexes: *hrDeviceIndex}
      - {name: prtAlertCriticalEvents, oid: 1.3.6.1.2.1.43.5.1.1.18, type: counter, help: Number of critical alerts., indexes: *hrDeviceIndex}
      - {name: prtAlertAllEvents, oid: 1.3.6.1.2.1.43.5.1.1.19, type: counter, help: Number of alerts., indexes: *hrDeviceIndex}
      - {name: prtCoverStatus, oid: 1.3.6.1.2.1.43.6.1.1.3, type: EnumAsStateSet, help: Whether a cover is open., indexes: [{labelname: hrDeviceIndex, type: gauge}, {labelname: prtCoverIndex, type: gauge}], enum_values: {1: other, 2: unknown, 3: coverOpen, 4: coverClosed, 5: interlockOpen, 6: interlockClosed}}
      - {name: prtMarkerLifeCount, oid: 1.3.6.1.2.1.43.10.2.1.4, type: counter, help: 'Lifetime print count, usually in pages.', indexes: &prtMarkerIndex [{labelname: hrDeviceIndex, type: gauge}, {labelname: prtMarkerIndex, type: gauge}]}
      - {name: prtMarkerPowerOnCount, oid: 1.3.6.1.2.1.43.10.2.1.5, type: counter, help: 'Print count since power-on, usually in pages.', indexes: *prtMarkerIndex}
      - name: prtMarkerSuppliesType
        oid: 1.3.6.1.2.1.43.11.1.1.5
        type: gauge
        help: Supply type.
        indexes: &prtMarkerSuppliesIndex [{labelname: hrDeviceIndex, type: gauge}, {labelname: prtMarkerSuppliesIndex, type: gauge}]
        lookups: &prtMarkerSuppliesNames
          - labels: [hrDeviceIndex, prtMarkerSuppliesIndex]
            labelname: prtMarkerSuppliesType
            oid: 1.3.6.1.2.1.43.11.1.1.5
            type: EnumAsInfo
            enum_values: &supplies {
              1: other, 2: unknown, 3: toner, 4: wasteToner, 5: ink, 6: inkCartridge, 7: inkRibbon, 8: wasteInk, 9: opc,
              10: developer, 11: fuserOil, 12: solidWax, 13: ribbonWax, 14: wasteWax, 15: fuser, 16: coronaWire,
              17: fuserOilWick, 18: cleanerUnit, 19: fuserCleaningPad, 20: transferUnit, 21: tonerCartridge, 22: fuserOiler,
              23: water, 24: wasteWater, 25: glueWaterAdditive, 26: wastePaper, 27: bindingSupply, 28: bandingSupply,
              29: stitchingWire, 30: shrinkWrap, 31: paperWrap, 32: staples, 33: inserts, 34: covers, 35: matteToner,
              36: matteInk}
          - labels: [hrDeviceIndex, prtMarkerSuppliesIndex]
            labelname: prtMarkerSuppliesDescription
            oid: 1.3.6.1.2.1.43.11.1.1.6
            type: DisplayString
        enum_values: *supplies
      - {name: prtMarkerSuppliesDescription, oid: 1.3.6.1.2.1.43.11.1.1.6, type: DisplayString, help: Description of the supply., indexes: *prtMarkerSuppliesIndex, lookups: *prtMarkerSuppliesNames}
      - {name: prtMarkerSuppliesMaxCapacity, oid: 1.3.6.1.2.1.43.11.1.1.8, type: gauge, help: 'Capacity of the supply, or -2 if unknown.', indexes: *prtMarkerSuppliesIndex, lookups: *prtMarkerSuppliesNames}
      - {name: prtMarkerSuppliesLevel, oid: 1.3.6.1.2.1.43.11.1.1.9, type: gauge, help: 'Remaining level of the supply. -3 means not empty, and -2 means unknown.', indexes: *prtMarkerSuppliesIndex, lookups: *prtMarkerSuppliesNames}

  ups_mib:
    walk:
      - 1.3.6.1.2.1.33.1.1
      - 1.3.6.1.2.1.33.1.2
      - 1.3.6.1.2.1.33.1.3
      - 1.3.6.1.2.1.33.1.4
      - 1.3.6.1.2.1.33.1.5
      - 1.3.6.1.2.1.33.1.6
      - 1.3.6.1.2.1.33.1.7
      - 1.3.6.1.2.1.33.1.8
      - 1.3.6.1.2.1.33.1.9
    metrics:
      - {name: upsIdentManufacturer, oid: 1.3.6.1.2.1.33.1.1.1, type: DisplayString, help: UPS manufacturer.}
      - {name: upsIdentModel, oid: 1.3.6.1.2.1.33.1.1.2, type: DisplayString, help: UPS model.}
      - {name: upsIdentUPSSoftwareVersion, oid: 1.3.6.1.2.1.33.1.1.3, type: DisplayString, help: UPS firmware version.}
      - {name: upsIdentAgentSoftwareVersion, oid: 1.3.6.1.2.1.33.1.1.4, type: DisplayString, help: UPS agent version.}
      - {name: upsIdentName, oid: 1.3.6.1.2.1.33.1.1.5, type: DisplayString, help: Configured name of the UPS.}
      - {name: upsIdentAttachedDevices, oid: 1.3.6.1.2.1.33.1.1.6, type: DisplayString, help: Devices attached to the UPS.}
      - {name: upsBatteryStatus, oid: 1.3.6.1.2.1.33.1.2.1, type: gauge, help: 'Battery status: unknown 1, batteryNormal 2, batteryLow 3, batteryDepleted 4.', enum_values: {1: unknown, 2: batteryNormal, 3: batteryLow, 4: batteryDepleted}}
      - {name: upsSecondsOnBattery, oid: 1.3.6.1.2.1.33.1.2.2, type: gauge, help: Time on battery power in seconds.}
      - {name: upsEstimatedMinutesRemaining, oid: 1.3.6.1.2.1.33.1.2.3, type: gauge, help: Estimated battery runtime in minutes.}
      - {name: upsEstimatedChargeRemaining, oid: 1.3.6.1.2.1.33.1.2.4, type: gauge, help: Estimated battery charge in percent.}
      - {name: upsBatteryVoltage, oid: 1.3.6.1.2.1.33.1.2.5, type: gauge, help: Battery voltage in volts., scale: 0.1}
      - {name: upsBatteryCurrent, oid: 1.3.6.1.2.1.33.1.2.6, type: gauge, help: Battery current in tenths of an ampere.}
      - {name: upsBatteryTemperature, oid: 1.3.6.1.2.1.33.1.2.7, type: gauge, help: Battery temperature in degrees Celsius.}
      - {name: upsInputLineBads, oid: 1.3.6.1.2.1.33.1.3.1, type: counter, help: Number of times the input was out of tolerance.}
      - {name: upsInputNumLines, oid: 1.3.6.1.2.1.33.1.3.2, type: gauge, help: Number of input lines.}
      - {name: upsInputLineIndex, oid: 1.3.6.1.2.1.33.1.3.3.1.1, type: gauge, help: Line index., indexes: &upsInput [{labelname: upsInputLineIndex, type: gauge}]}
      - {name: upsInputFrequency, oid: 1.3.6.1.2.1.33.1.3.3.1.2, type: gauge, help: Input frequency in hertz., indexes: *upsInput, scale: 0.1}
      - {name: upsInputVoltage, oid: 1.3.6.1.2.1.33.1.3.3.1.3, type: gauge, help: Input voltage in volts., indexes: *upsInput}
      - {name: upsInputCurrent, oid: 1.3.6.1.2.1.33.1.3.3.1.4, type: gauge, help: Input current in tenths of an ampere., indexes: *upsInput}
      - {name: upsInputTruePower, oid: 1.3.6.1.2.1.33.1.3.3.1.5, type: gauge, help: Input power in watts., indexes: *upsInput}
      - {name: upsOutputSource, oid: 1.3.6.1.2.1.33.1.4.1, type: gauge, help: 'Output power source: other 1, none 2, normal 3, bypass 4, battery 5, booster 6, reducer 7.', enum_values: {1: other, 2: none, 3: normal, 4: bypass, 5: battery, 6: booster, 7: reducer}}
      - {name: upsOutputFrequency, oid: 1.3.6.1.2.1.33.1.4.2, type: gauge, help: Output frequency in hertz., scale: 0.1}
      - {name: upsOutputNumLines, oid: 1.3.6.1.2.1.33.1.4.3, type: gauge, help: Number of output lines.}
      - {name: upsOutputLineIndex, oid: 1.3.6.1.2.1.33.1.4.4.1.1, type: gauge, help: Line index., indexes: &upsOutput [{labelname: upsOutputLineIndex, type: gauge}]}
      - {name: upsOutputVoltage, oid: 1.3.6.1.2.1.33.1.4.4.1.2, type: gauge, help: Output voltage in volts., indexes: *upsOutput}
      - {name: upsOutputCurrent, oid: 1.3.6.1.2.1.33.1.4.4.1.3, type: gauge, help: Output current in tenths of an ampere., indexes: *upsOutput}
      - {name: upsOutputPower, oid: 1.3.6.1.2.1.33.1.4.4.1.4, type: gauge, help: Output power in watts., indexes: *upsOutput}
      - {name: upsOutputPercentLoad, oid: 1.3.6.1.2.1.33.1.4.4.1.5, type: gauge, help: Output load in percent of capacity., indexes: *upsOutput}
      - {name: upsBypassFrequency, oid: 1.3.6.1.2.1.33.1.5.1, type: gauge, help: Bypass frequency in hertz., scale: 0.1}
      - {name: upsBypassNumLines, oid: 1.3.6.1.2.1.33.1.5.2, type: gauge, help: Number of bypass lines.}
      - {name: upsBypassLineIndex, oid: 1.3.6.1.2.1.33.1.5.3.1.1, type: gauge, help: Line index., indexes: &upsBypass [{labelname: upsBypassLineIndex, type: gauge}]}
      - {name: upsBypassVoltage, oid: 1.3.6.1.2.1.33.1.5.3.1.2, type: gauge, help: Bypass voltage in volts., indexes: *upsBypass}
      - {name: upsBypassCurrent, oid: 1.3.6.1.2.1.33.1.5.3.1.3, type: gauge, help: Bypass current in tenths of an ampere., indexes: *upsBypass}
      - {name: upsBypassPower, oid: 1.3.6.1.2.1.33.1.5.3.1.4, type: gauge, help: Bypass power in watts., indexes: *upsBypass}
      - {name: upsAlarmsPresent, oid: 1.3.6.1.2.1.33.1.6.1, type: gauge, help: Number of active alarms.}
      - {name: upsAlarmId, oid: 1.3.6.1.2.1.33.1.6.2.1.1, type: gauge, help: Alarm ID., indexes: &upsAlarm [{labelname: upsAlarmId, type: gauge}]}
      - {name: upsAlarmDescr, oid: 1.3.6.1.2.1.33.1.6.2.1.2, type: OctetString, help: OID that describes the alarm., indexes: *upsAlarm}
      - {name: upsAlarmTime, oid: 1.3.6.1.2.1.33.1.6.2.1.3, type: gauge, help: sysUpTime when the alarm was raised., indexes: *upsAlarm}
      - {name: upsTestId, oid: 1.3.6.1.2.1.33.1.7.1, type: OctetString, help: OID of the last test.}
      - {name: upsTestSpinLock, oid: 1.3.6.1.2.1.33.1.7.2, type: gauge, help: Lock that prevents concurrent tests.}
      - {name: upsTestResultsSummary, oid: 1.3.6.1.2.1.33.1.7.3, type: gauge, help: 'Result of the last test: donePass 1, doneWarning 2, doneError 3, aborted 4, inProgress 5, noTestsInitiated 6.', enum_values: {1: donePass, 2: doneWarning, 3: doneError, 4: aborted, 5: inProgress, 6: noTestsInitiated}}
      - {name: upsTestResultsDetail, oid: 1.3.6.1.2.1.33.1.7.4, type: DisplayString, help: Details of the last test result.}
      - {name: upsTestStartTime, oid: 1.3.6.1.2.1.33.1.7.5, type: gauge, help: sysUpTime when the last test started.}
      - {name: upsTestElapsedTime, oid: 1.3.6.1.2.1.33.1.7.6, type: gauge, help: Duration of the last test in hundredths of a second.}
      - {name: upsShutdownType, oid: 1.3.6.1.2.1.33.1.8.1, type: gauge, help: 'Scope of a shutdown: output 1, system 2.', enum_values: {1: output, 2: system}}
      - {name: upsShutdownAfterDelay, oid: 1.3.6.1.2.1.33.1.8.2, type: gauge, help: 'Seconds until shutdown, or -1 if none is scheduled.'}
      - {name: upsStartupAfterDelay, oid: 1.3.6.1.2.1.33.1.8.3, type: gauge, help: 'Seconds until startup, or -1 if none is scheduled.'}
      - {name: upsRebootWithDuration, oid: 1.3.6.1.2.1.33.1.8.4, type: gauge, help: 'Seconds until a reboot completes, or -1 if none is in progress.'}
      - {name: upsAutoRestart, oid: 1.3.6.1.2.1.33.1.8.5, type: gauge, help: 'Whether the UPS restarts automatically: on 1, off 2.', enum_values: {1: 'on', 2: 'off'}}
      - {name: upsConfigInputVoltage, oid: 1.3.6.1.2.1.33.1.9.1, type: gauge, help: Nominal input voltage in volts.}
      - {name: upsConfigInputFreq, oid: 1.3.6.1.2.1.33.1.9.2, type: gauge, help: Nominal input frequency in tenths of a hertz.}
      - {name: upsConfigOutputVoltage, oid: 1.3.6.1.2.1.33.1.9.3, type: gauge, help: Nominal output voltage in volts.}
      - {name: upsConfigOutputFreq, oid: 1.3.6.1.2.1.33.1.9.4, type: gauge, help: Nominal output frequency in tenths of a hertz.}
      - {name: upsConfigOutputVA, oid: 1.3.6.1.2.1.33.1.9.5, type: gauge, help: Rated apparent power in volt-amperes.}
      - {name: upsConfigOutputPower, oid: 1.3.6.1.2.1.33.1.9.6, type: gauge, help: Rated real power in watts.}
      - {name: upsConfigLowBattTime, oid: 1.3.6.1.2.1.33.1.9.7, type: gauge, help: 'Remaining runtime in minutes at which the battery counts as low.'}
      - {name: upsConfigAudibleStatus, oid: 1.3.6.1.2.1.33.1.9.8, type: gauge, help: 'Audible alarm status: disabled 1, enabled 2, muted 3.', enum_values: {1: disabled, 2: enabled, 3: muted}}
      - {name: upsConfigLowVoltageTransferPoint, oid: 1.3.6.1.2.1.33.1.9.9, type: gauge, help: Input voltage below which the UPS switches to battery.}
      - {name: upsConfigHighVoltageTransferPoint, oid: 1.3.6.1.2.1.33.1.9.10, type: gauge, help: Input voltage above which the UPS switches to battery.}
